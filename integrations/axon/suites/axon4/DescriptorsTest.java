import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.DescriptorProtos;
import io.axoniq.axonserver.grpc.ErrorMessage;
import io.axoniq.axonserver.grpc.admin.MoveSegment;
import io.axoniq.axonserver.grpc.command.CommandResponse;
import io.axoniq.axonserver.grpc.control.Heartbeat;
import io.axoniq.axonserver.grpc.event.Confirmation;
import io.axoniq.axonserver.grpc.event.dcb.TaggedEvent;
import io.axoniq.axonserver.grpc.query.QueryRequest;
import io.axoniq.axonserver.grpc.streams.StreamSignal;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Compares Evener's .proto files with the descriptors in the connector's classes. */
class DescriptorsTest {
    @Test
    void everyMessageAndMethodIsTheConnectors() throws Exception {
        var files = Stream.of(ErrorMessage.getDescriptor(), Heartbeat.getDescriptor(), CommandResponse.getDescriptor(),
                QueryRequest.getDescriptor(), Confirmation.getDescriptor(), TaggedEvent.getDescriptor(),
                MoveSegment.getDescriptor(), StreamSignal.getDescriptor())
            .collect(Collectors.toMap(message -> message.getFile().getPackage(), message -> message.getFile()));
        var set = DescriptorProtos.FileDescriptorSet.parseFrom(getClass().getResourceAsStream("/descriptors.bin"));
        assertEquals(files.size(), set.getFileCount());
        for (var ours : set.getFileList()) {
            var theirs = files.get(ours.getPackage());
            for (var message : ours.getMessageTypeList()) {
                assertEquals(shape(theirs.findMessageTypeByName(message.getName()).toProto()), shape(message));
            }
            for (var type : ours.getEnumTypeList()) {
                assertEquals(theirs.findEnumTypeByName(type.getName()).toProto().getValueList(), type.getValueList());
            }
            for (var service : ours.getServiceList()) {
                var methods = theirs.findServiceByName(service.getName()).toProto().getMethodList();
                for (var method : service.getMethodList()) {
                    assertTrue(methods.stream().anyMatch(it -> shape(it).equals(shape(method))), method.getName());
                }
            }
        }
    }

    private static List<?> shape(DescriptorProtos.DescriptorProto message) {
        var fields = message.getFieldList().stream().map(it -> it.toBuilder().clearOptions().clearJsonName().build());
        var nested = message.getNestedTypeList().stream().map(DescriptorsTest::shape);
        return List.of(message.getName(), fields.toList(), nested.toList(), message.getOneofDeclList());
    }

    private static List<?> shape(DescriptorProtos.MethodDescriptorProto method) {
        return List.of(method.getName(), method.getInputType(), method.getOutputType(), method.getClientStreaming(),
            method.getServerStreaming());
    }
}
