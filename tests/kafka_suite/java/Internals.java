package harness;

import static scala.jdk.javaapi.CollectionConverters.asScala;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.File;
import java.lang.reflect.InvocationTargetException;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import kafka.cluster.Partition;
import kafka.server.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.NotLeaderOrFollowerException;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.FileRecords;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.scram.ScramCredential;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.controller.*;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.metadata.*;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.HostedPartition;
import org.apache.kafka.server.authorizer.*;
import org.apache.kafka.storage.internals.log.*;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import scala.Option;

/**
 * Stand-ins for the parts of a JVM server that test helpers read. They answer from the process: its metadata log, its
 * files, its control port and Kafka requests. Any other call throws {@link NeedsJvmBroker}.
 */
final class Internals {
    private interface Answers {
        /** Returns the method's result, or {@code Hooks.PASS} if there is no stand-in for it. */
        Object to(String method, Object[] arguments) throws Exception;
    }

    private static final Object NONE = Hooks.PASS;
    final MetadataMirror metadata;
    private final Node node;
    private final Map<String, Object> parts = new ConcurrentHashMap<>();
    private final DelegationTokenCache tokens = new DelegationTokenCache(ScramMechanism.mechanismNames());
    private final CredentialProvider credentials = new CredentialProvider(ScramMechanism.mechanismNames(), tokens);

    Internals(Node node) {
        this.node = node;
        this.metadata = new MetadataMirror(node);
    }

    /** Answers an accessor of BrokerServer, ControllerServer or SharedServer. */
    Object part(String name) throws Exception {
        switch (name) {
            case "config":
                if (node.isAlive()) metadata.refresh();
                return Hooks.PASS;
            case "clusterId", "time", "lock", "awaitShutdownCond", "bootstrapMetadata", "configSchema", "NumFetchSessionCacheShards", "brokerFeatures":
                return Hooks.PASS;
            case "metrics", "kafkaYammerMetrics":
                throw new NeedsJvmBroker("JVM metrics");
            default:
                if (!parts.containsKey(name)) parts.put(name, create(name));
                return parts.get(name);
        }
    }

    private Object create(String name) throws NoSuchMethodException {
        KafkaConfig config = node.config;
        return switch (name) {
            case "socketServer" -> fake(kafka.network.SocketServer.class, (method, arguments) -> switch (method) {
                case "boundPort" -> node.port((ListenerName) arguments[0]);
                case "config" -> config;
                default -> NONE;
            });
            case "metadataCache" -> Mockito.mock(KRaftMetadataCache.class, Mockito.withSettings().mockMaker(MockMakers.SUBCLASS).stubOnly().defaultAnswer(call -> {
                try {
                    return call.getMethod().invoke(metadata.refresh(), call.getRawArguments());
                } catch (InvocationTargetException error) {
                    throw error.getCause();
                }
            }));
            case "dataPlaneRequestProcessor" -> fake(KafkaApis.class, (method, arguments) -> switch (method) {
                case "metadataCache", "authorizerPlugin" -> part(method);
                case "brokerId" -> config.nodeId();
                case "clusterId" -> node.shared.clusterId();
                case "isConsumerGroupProtocolEnabled" -> image().features().finalizedVersions().containsKey("group.version")
                    && config.getList("group.coordinator.rebalance.protocols").contains("consumer");
                default -> NONE;
            });
            case "loader" -> fake(org.apache.kafka.image.loader.MetadataLoader.class, (method, arguments) ->
                method.equals("lastAppliedOffset") ? (Object) metadata.applied() : NONE);
            case "raftManager" -> fake(kafka.raft.KafkaRaftManager.class, (method, arguments) -> switch (method) {
                case "raftLog" -> fake(org.apache.kafka.raft.RaftLog.class, (inner, none) ->
                    inner.equals("endOffset") ? new org.apache.kafka.raft.LogOffsetMetadata(metadata.endOffset()) : NONE);
                case "client" -> fake(org.apache.kafka.raft.KafkaRaftClient.class, (inner, none) -> {
                    JsonNode leader = node.control("/node").path("active_controller");
                    return !inner.equals("leaderAndEpoch") ? NONE : new org.apache.kafka.raft.LeaderAndEpoch(
                        leader.isInt() ? OptionalInt.of(leader.asInt()) : OptionalInt.empty(), image().highestOffsetAndEpoch().epoch());
                });
                default -> NONE;
            });
            case "lifecycleManager" -> fake(org.apache.kafka.server.BrokerLifecycleManager.class, (method, arguments) ->
                method.equals("initialUnfenceFuture") ? CompletableFuture.completedFuture(null) : NONE);
            case "controller" -> fake(QuorumController.class, this::controller);
            case "authorizerPlugin" -> config.getString("authorizer.class.name").isEmpty() ? Option.empty()
                : Option.apply(Plugin.wrapInstance(fake(Authorizer.class, this::authorizer), null, "authorizer"));
            case "replicaManager" -> fake(ReplicaManager.class, this::replicaManager);
            case "logManager" -> fake(BrokerServer.class.getMethod(name).getReturnType(), (method, arguments) -> switch (method) {
                case "getLog$default$2" -> false;
                case "getLog" -> arguments.length > 1 && (Boolean) arguments[1] ? NONE : log((TopicPartition) arguments[0]);
                case "liveLogDirs" -> asScala(config.logDirs().stream().map(dir -> new File(dir).getAbsoluteFile()).toList());
                default -> NONE;
            });
            case "groupCoordinator" -> fake(org.apache.kafka.coordinator.group.GroupCoordinator.class, (method, arguments) -> switch (method) {
                case "groupMetadataTopicConfigs" -> compacted("producer", "offsets.topic.segment.bytes");
                case "partitionFor" -> Utils.abs(arguments[0].hashCode()) % config.getInt("offsets.topic.num.partitions");
                default -> NONE;
            });
            case "transactionCoordinator" -> fake(kafka.coordinator.transaction.TransactionCoordinator.class, (method, arguments) -> switch (method) {
                case "transactionTopicConfigs" -> compacted("uncompressed", "transaction.state.log.segment.bytes");
                case "partitionFor" -> Utils.abs(arguments[0].hashCode()) % config.getInt("transaction.state.log.num.partitions");
                default -> NONE;
            });
            case "credentialProvider" -> watching(credentials);
            case "tokenCache" -> watching(tokens);
            default -> throw new NeedsJvmBroker(name);
        };
    }

    @SuppressWarnings("unchecked")
    private <T> T fake(Class<T> type, Answers answers) {
        var settings = Mockito.withSettings().stubOnly().defaultAnswer(call -> {
            String method = call.getMethod().getName();
            if (method.equals("toString")) return type.getSimpleName() + " of node " + node.config.nodeId();
            Object result = answers.to(method, call.getRawArguments());
            if (result == NONE) throw new NeedsJvmBroker(type.getSimpleName() + "." + method);
            Class<?> wanted = call.getMethod().getReturnType(); // Kafka moves these classes from Scala to Java, release by release
            if (wanted == Optional.class && result instanceof Option<?> option) return scala.jdk.javaapi.OptionConverters.toJava(option);
            if (wanted == Collection.class && result instanceof scala.collection.Seq<?> items) return scala.jdk.javaapi.CollectionConverters.asJava(items);
            return result;
        });
        return Mockito.mock(type, java.lang.reflect.Modifier.isFinal(type.getModifiers()) ? settings : settings.mockMaker(MockMakers.SUBCLASS));
    }

    private MetadataImage image() {
        return metadata.refresh().getImage();
    }

    private Properties compacted(String compression, String segmentBytes) {
        return Utils.mkProperties(Map.of("cleanup.policy", "compact", "compression.type", compression, "segment.bytes", node.config.getInt(segmentBytes).toString()));
    }

    /** Keeps the caches of SCRAM users and delegation tokens current while the node runs, because tests poll them. */
    private <T> T watching(T cache) {
        Thread thread = new Thread(() -> {
            while (node.lane.nodes.contains(node)) {
                copyCredentials();
                Utils.sleep(50);
            }
        }, "harness-credentials");
        copyCredentials();
        thread.setDaemon(true);
        thread.start();
        return cache;
    }

    private final Set<Map.Entry<ScramMechanism, String>> users = new HashSet<>();

    private synchronized void copyCredentials() {
        MetadataImage image = image();
        Set<Map.Entry<ScramMechanism, String>> gone = new HashSet<>(users);
        image.scram().mechanisms().forEach((kind, known) -> known.forEach((user, credential) -> {
            var key = Map.entry(ScramMechanism.forMechanismName(kind.mechanismName()), user);
            credentials.credentialCache.cache(kind.mechanismName(), ScramCredential.class).put(user, credential.toCredential());
            users.add(key);
            gone.remove(key);
        }));
        gone.forEach(key -> credentials.credentialCache.cache(key.getKey().mechanismName(), ScramCredential.class).remove(key.getValue()));
        image.delegationTokens().tokens().forEach((id, token) -> tokens.addToken(id, token.tokenInformation()));
        for (var token : List.copyOf(tokens.tokens()))
            if (!image.delegationTokens().tokens().containsKey(token.tokenId())) tokens.removeToken(token.tokenId());
    }

    private Object controller(String method, Object[] arguments) throws InterruptedException {
        switch (method) {
            case "isActive":
                return node.control("/node").path("active_controller").asInt(-1) == node.config.nodeId();
            case "waitForReadyBrokers":
                while (image().cluster().brokers().values().stream().filter(broker -> !broker.fenced()).count() < (Integer) arguments[0]) Thread.sleep(20);
                return CompletableFuture.completedFuture(null);
            case "findAllTopicIds":
                return CompletableFuture.completedFuture(new HashMap<>(image().topics().topicNameToIdView()));
            case "findTopicIds":
                Map<Object, ResultOrError<Uuid>> found = new HashMap<>();
                for (Object topic : (Collection<?>) arguments[1]) {
                    Uuid id = image().topics().topicNameToIdView().get(topic);
                    found.put(topic, id == null ? new ResultOrError<>(new ApiError(Errors.UNKNOWN_TOPIC_OR_PARTITION)) : new ResultOrError<>(id));
                }
                return CompletableFuture.completedFuture(found);
            default:
                return NONE;
        }
    }

    @SuppressWarnings("unchecked")
    private Object authorizer(String method, Object[] arguments) {
        switch (method) {
            case "acls":
                return image().acls().acls().values().stream().map(acl -> acl.toBinding()).filter(((AclBindingFilter) arguments[0])::matches).toList();
            case "createAcls":
                var creations = ((List<AclBinding>) arguments[1]).stream().map(CreateAclsRequest::aclCreation).toList();
                CreateAclsResponse created = node.ask(new CreateAclsRequest.Builder(new CreateAclsRequestData().setCreations(creations)).build());
                return created.results().stream().map(result -> CompletableFuture.completedFuture(result.errorCode() == 0 ? AclCreateResult.SUCCESS
                    : new AclCreateResult(Errors.forCode(result.errorCode()).exception(result.errorMessage())))).toList();
            case "deleteAcls":
                var filters = ((List<AclBindingFilter>) arguments[1]).stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
                DeleteAclsResponse deleted = node.ask(new DeleteAclsRequest.Builder(new DeleteAclsRequestData().setFilters(filters)).build());
                return deleted.filterResults().stream().map(result -> CompletableFuture.completedFuture(result.errorCode() != 0
                    ? new AclDeleteResult(Errors.forCode(result.errorCode()).exception(result.errorMessage()))
                    : new AclDeleteResult(result.matchingAcls().stream()
                        .map(acl -> new AclDeleteResult.AclBindingDeleteResult(DeleteAclsResponse.aclBinding(acl))).toList()))).toList();
            default:
                return NONE;
        }
    }

    private Object replicaManager(String method, Object[] arguments) throws Exception {
        if (method.matches("metadataCache|logManager")) return part(method);
        if (method.equals("config")) return node.config;
        if (arguments.length != 1 || !(arguments[0] instanceof TopicPartition partition)) return NONE;
        return switch (method) {
            case "onlinePartition" -> partition(partition);
            case "getPartition" -> partition(partition).isEmpty() ? new HostedPartition.None<>() : new HostedPartition.Online<>(partition(partition).get());
            case "getPartitionOrException" -> hosted(partition(partition));
            case "getLog", "localLog" -> log(partition);
            case "localLogOrException" -> hosted(log(partition));
            case "getLogConfig" -> log(partition).map(UnifiedLog::config);
            case "getLogEndOffset" -> log(partition).map(UnifiedLog::logEndOffset);
            default -> NONE;
        };
    }

    private static <T> T hosted(Option<T> found) {
        if (found.isEmpty()) throw new NotLeaderOrFollowerException("The broker has no such replica");
        return found.get();
    }

    private JsonNode replica(TopicPartition partition) {
        JsonNode replicas = node.control("/replicas?topic=" + partition.topic());
        for (JsonNode replica : replicas) if (replica.path("partition").asInt(-1) == partition.partition()) return replica;
        return com.fasterxml.jackson.databind.node.MissingNode.getInstance();
    }

    private Option<Partition> partition(TopicPartition partition) {
        if (replica(partition).isMissingNode()) return Option.empty();
        return Option.apply(fake(Partition.class, (method, arguments) -> {
            JsonNode replica = replica(partition);
            var state = metadata.refresh().getLeaderAndIsr(partition.topic(), partition.partition());
            boolean leads = replica.path("leads").asBoolean();
            return switch (method) {
                case "topicPartition" -> partition;
                case "isLeader" -> leads;
                case "getLeaderEpoch" -> replica.path("epoch").asInt(-1);
                case "leaderLogIfLocal" -> leads ? log(partition) : Option.empty();
                case "leaderIdIfLocal" -> leads ? Option.apply(node.config.nodeId()) : Option.empty();
                case "leaderReplicaIdOpt" -> Option.apply(state.map(LeaderAndIsr::leader).orElse(null));
                case "inSyncReplicaIds" -> asScala(new HashSet<Object>(state.orElseThrow().isr())).toSet();
                case "log" -> log(partition);
                case "localLogOrException" -> hosted(log(partition));
                default -> NONE;
            };
        }));
    }

    private File directory(TopicPartition partition) {
        DescribeLogDirsResponse response = node.ask(new DescribeLogDirsRequest.Builder(new DescribeLogDirsRequestData().setTopics(null)).build());
        for (var dir : response.data().results())
            for (var topic : dir.topics())
                if (topic.name().equals(partition.topic()) && topic.partitions().stream().anyMatch(known -> known.partitionIndex() == partition.partition() && !known.isFutureKey()))
                    return new File(dir.logDir(), partition.toString());
        return null;
    }

    private List<File> segments(TopicPartition partition) {
        File directory = directory(partition); // created on the first write
        File[] files = directory.listFiles((dir, name) -> name.endsWith(".log"));
        return files == null || files.length == 0 ? List.of(new File(directory, "0".repeat(20) + ".log")) : Arrays.stream(files).sorted().toList();
    }

    private Option<UnifiedLog> log(TopicPartition partition) {
        if (replica(partition).isMissingNode()) return Option.empty();
        return Option.apply(fake(UnifiedLog.class, (method, arguments) -> switch (method) {
            case "topicPartition" -> partition;
            case "logEndOffset" -> replica(partition).path("end").asLong(-1);
            case "highWatermark" -> replica(partition).path("high_watermark").asLong(-1);
            case "logStartOffset" -> offset(partition, ListOffsetsRequest.Builder.forReplica((short) 7, ListOffsetsRequest.DEBUGGING_REPLICA_ID), ListOffsetsRequest.EARLIEST_TIMESTAMP);
            case "lastStableOffset" -> !replica(partition).path("leads").asBoolean() ? NONE
                : offset(partition, ListOffsetsRequest.Builder.forConsumer(false, IsolationLevel.READ_COMMITTED), ListOffsetsRequest.LATEST_TIMESTAMP);
            case "config" -> topicConfig(partition.topic());
            case "dir" -> directory(partition);
            case "parentDir" -> directory(partition).getParent();
            case "parentDirFile" -> directory(partition).getParentFile();
            case "numberOfSegments" -> segments(partition).size();
            case "size" -> segments(partition).stream().mapToLong(File::length).sum();
            case "logSegments" -> arguments.length > 0 ? NONE : segments(partition).stream().map(this::segment).toList();
            case "activeSegment" -> segment(segments(partition).get(segments(partition).size() - 1));
            default -> NONE;
        }));
    }

    private LogSegment segment(File file) {
        return fake(LogSegment.class, (method, arguments) -> switch (method) {
            case "log" -> FileRecords.open(file, false);
            case "size" -> (int) file.length();
            case "baseOffset" -> Long.parseLong(file.getName().substring(0, 20));
            default -> NONE;
        });
    }

    private Object offset(TopicPartition partition, ListOffsetsRequest.Builder request, long timestamp) {
        ListOffsetsResponse response = node.ask(request.setTargetTimes(List.of(new ListOffsetsRequestData.ListOffsetsTopic().setName(partition.topic())
            .setPartitions(List.of(new ListOffsetsRequestData.ListOffsetsPartition().setPartitionIndex(partition.partition()).setTimestamp(timestamp))))).build((short) 7));
        return response.topics().get(0).partitions().get(0).offset();
    }

    private LogConfig topicConfig(String topic) {
        DescribeConfigsResponse response = node.ask(new DescribeConfigsRequest.Builder(new DescribeConfigsRequestData().setResources(List.of(
            new DescribeConfigsRequestData.DescribeConfigsResource().setResourceType(ConfigResource.Type.TOPIC.id()).setResourceName(topic).setConfigurationKeys(null)))).build());
        Map<String, String> values = new HashMap<>();
        Set<String> overridden = new HashSet<>();
        for (var entry : response.data().results().get(0).configs()) {
            if (entry.value() != null) values.put(entry.name(), entry.value());
            if (entry.configSource() == DescribeConfigsResponse.ConfigSource.TOPIC_CONFIG.id()) overridden.add(entry.name());
        }
        return new LogConfig(values, overridden);
    }
}
