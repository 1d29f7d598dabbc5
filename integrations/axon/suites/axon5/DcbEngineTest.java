import org.axonframework.axonserver.connector.event.AxonServerEventStorageEngine;
import org.axonframework.conversion.ChainingContentTypeConverter;
import org.axonframework.eventsourcing.eventstore.StorageEngineTestSuite;
import org.axonframework.messaging.core.unitofwork.ProcessingContext;
import org.axonframework.messaging.eventhandling.conversion.DelegatingEventConverter;

/** The framework's suite for DCB storage engines. */
class DcbEngineTest extends StorageEngineTestSuite<AxonServerEventStorageEngine> {
    @Override
    protected AxonServerEventStorageEngine buildStorageEngine() throws Exception {
        var converter = new DelegatingEventConverter(new ChainingContentTypeConverter());
        return new AxonServerEventStorageEngine(Node.connect(Node.newContext()), converter);
    }

    @Override
    protected ProcessingContext processingContext() {
        return null;
    }
}
