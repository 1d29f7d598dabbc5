import org.axonframework.axonserver.connector.event.AggregateBasedAxonServerEventStorageEngine;
import org.axonframework.eventsourcing.eventstore.AggregateBasedStorageEngineTestSuite;
import org.axonframework.messaging.core.unitofwork.ProcessingContext;
import org.axonframework.messaging.eventhandling.EventMessage;
import org.axonframework.messaging.eventhandling.processing.streaming.token.GlobalSequenceTrackingToken;
import org.axonframework.messaging.eventhandling.processing.streaming.token.TrackingToken;

/** The framework's suite for storage engines that are based on aggregates. */
class AggregateEngineTest extends AggregateBasedStorageEngineTestSuite<AggregateBasedAxonServerEventStorageEngine> {
    @Override
    protected AggregateBasedAxonServerEventStorageEngine buildStorageEngine() throws Exception {
        return new AggregateBasedAxonServerEventStorageEngine(Node.connect(Node.newContext()), converter);
    }

    @Override
    protected ProcessingContext processingContext() {
        return null;
    }

    @Override
    protected long globalSequenceOfEvent(long number) {
        return number - 1;
    }

    @Override
    protected TrackingToken trackingTokenAt(long number) {
        return new GlobalSequenceTrackingToken(globalSequenceOfEvent(number));
    }

    @Override
    protected EventMessage convertPayload(EventMessage event) {
        return event.withConvertedPayload(String.class, converter);
    }
}
