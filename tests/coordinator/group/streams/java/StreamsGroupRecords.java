import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.generated.StreamsGroupMemberMetadataValue;
import org.apache.kafka.coordinator.group.streams.MemberState;
import org.apache.kafka.coordinator.group.streams.StreamsCoordinatorRecordHelpers;
import org.apache.kafka.coordinator.group.streams.StreamsGroupMember;
import org.apache.kafka.coordinator.group.streams.TasksTuple;
import org.apache.kafka.coordinator.group.streams.TasksTupleWithEpochs;

/** Prints records of streams groups as Apache Kafka writes them: NAME KEY VALUE, in hex. */
public class StreamsGroupRecords {
    private static final GroupCoordinatorRecordSerde SERDE = new GroupCoordinatorRecordSerde();

    public static void main(String[] arguments) {
        StreamsGroupMember ada = new StreamsGroupMember.Builder("ada")
            .setMemberEpoch(7).setPreviousMemberEpoch(6).setState(MemberState.UNREVOKED_TASKS)
            .setInstanceId(null).setRackId("r1").setRebalanceTimeoutMs(60_000).setTopologyEpoch(3)
            .setClientId("client").setClientHost("/127.0.0.1").setProcessId("process")
            .setUserEndpoint(new StreamsGroupMemberMetadataValue.Endpoint().setHost("host").setPort(65_000))
            .setClientTags(Map.of("zone", "a", "cluster", "k"))
            .setAssignedTasks(new TasksTupleWithEpochs(
                Map.of("1", Map.of(0, 5, 2, 7), "0", Map.of(1, 7)), Map.of("1", Set.of(3, 1)), Map.of()))
            .setTasksPendingRevocation(new TasksTupleWithEpochs(Map.of("0", Map.of(4, 2)), Map.of("0", Set.of(0)), Map.of()))
            .build();
        StreamsGroupMember bob = StreamsGroupMember.Builder.withDefaults("bob").setClientId("client").setMemberEpoch(1).build();
        print("member", StreamsCoordinatorRecordHelpers.newStreamsGroupMemberRecord("g", ada));
        print("member of few words", StreamsCoordinatorRecordHelpers.newStreamsGroupMemberRecord("g", bob));
        print("member tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupMemberTombstoneRecord("g", "ada"));
        print("group", StreamsCoordinatorRecordHelpers.newStreamsGroupMetadataRecord(
            "g", 8, -5L, 3, new TreeMap<>(Map.of("num.standby.replicas", "1")), -1, -1));
        print("group that is not ready", StreamsCoordinatorRecordHelpers.newStreamsGroupMetadataRecord("g", 8, 0L, -1, Map.of(), -1, -1));
        print("group tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupEpochTombstoneRecord("g"));
        print("target", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentRecord(
            "g", "ada", new TasksTuple(Map.of("1", Set.of(2, 0), "0", Set.of(1)), Map.of("1", Set.of(3)), Map.of())));
        print("target tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentTombstoneRecord("g", "ada"));
        print("target epoch", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentMetadataRecord("g", 8, 1_700_000_000_000L));
        print("target epoch tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentMetadataTombstoneRecord("g"));
        print("current", StreamsCoordinatorRecordHelpers.newStreamsGroupCurrentAssignmentRecord("g", ada));
        print("current of nothing", StreamsCoordinatorRecordHelpers.newStreamsGroupCurrentAssignmentRecord("g", bob));
        print("current tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupCurrentAssignmentTombstoneRecord("g", "ada"));
        print("topology", StreamsCoordinatorRecordHelpers.newStreamsGroupTopologyRecord("g", topology()));
        print("topology tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupTopologyRecordTombstone("g"));
    }

    private static StreamsGroupHeartbeatRequestData.Topology topology() {
        StreamsGroupHeartbeatRequestData.TopicInfo repartition = new StreamsGroupHeartbeatRequestData.TopicInfo()
            .setName("again").setPartitions(5).setReplicationFactor((short) 2)
            .setTopicConfigs(List.of(new StreamsGroupHeartbeatRequestData.KeyValue().setKey("k").setValue("v")));
        StreamsGroupHeartbeatRequestData.TopicInfo changelog = new StreamsGroupHeartbeatRequestData.TopicInfo().setName("changes");
        return new StreamsGroupHeartbeatRequestData.Topology().setEpoch(3).setSubtopologies(List.of(
            new StreamsGroupHeartbeatRequestData.Subtopology().setSubtopologyId("0")
                .setSourceTopics(List.of("orders")).setRepartitionSinkTopics(List.of("again")),
            new StreamsGroupHeartbeatRequestData.Subtopology().setSubtopologyId("1")
                .setSourceTopics(List.of("users")).setRepartitionSourceTopics(List.of(repartition))
                .setStateChangelogTopics(List.of(changelog))
                .setCopartitionGroups(List.of(new StreamsGroupHeartbeatRequestData.CopartitionGroup()
                    .setSourceTopics(List.of((short) 0)).setRepartitionSourceTopics(List.of((short) 0))))));
    }

    private static void print(String name, CoordinatorRecord record) {
        byte[] value = SERDE.serializeValue(record);
        String hex = value == null ? "-" : HexFormat.of().formatHex(value);
        System.out.println(name + "\t" + HexFormat.of().formatHex(SERDE.serializeKey(record)) + "\t" + hex);
    }
}
