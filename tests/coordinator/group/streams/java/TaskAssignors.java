import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.kafka.coordinator.group.api.streams.assignor.GroupAssignment;
import org.apache.kafka.coordinator.group.api.streams.assignor.TopologyDescriber;
import org.apache.kafka.coordinator.group.streams.assignor.AssignmentConfigsImpl;
import org.apache.kafka.coordinator.group.streams.assignor.GroupSpecImpl;
import org.apache.kafka.coordinator.group.streams.assignor.MemberMetadataAndStateImpl;
import org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor;

/**
 * What Apache Kafka's assignor makes of applications, one a line: STANDBYS ID:TASKS:STATEFUL,… THREAD|PROCESS|ID:P.P,…|ID:P.P,… …
 * Answers THREAD|ID:P.P,…|ID:P.P,… for each thread: its active tasks and its copies.
 */
public class TaskAssignors {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println("= " + assign(line.split(" ")));
        }
    }

    private static String assign(String[] words) {
        Map<String, Integer> counts = new TreeMap<>();
        Set<String> stateful = new HashSet<>();
        for (String part : words[1].split(",")) {
            String[] parts = part.split(":");
            counts.put(parts[0], Integer.parseInt(parts[1]));
            if (parts[2].equals("1")) {
                stateful.add(parts[0]);
            }
        }
        Map<String, MemberMetadataAndStateImpl> members = new LinkedHashMap<>();
        for (int i = 2; i < words.length; i++) {
            String[] parts = words[i].split("\\|", -1);
            members.put(parts[0], new MemberMetadataAndStateImpl(Optional.empty(), Optional.empty(), parts[1], Map.of(),
                tasks(parts[2]), tasks(parts[3]), Map.of(), Map.of(), Map.of()));
        }
        GroupAssignment made = new StickyTaskAssignor().assign(
            new GroupSpecImpl(members, new AssignmentConfigsImpl(Integer.parseInt(words[0]), List.of())), new TopologyDescriber() {
                public List<String> subtopologies() {
                    return new ArrayList<>(counts.keySet());
                }

                public int maxNumInputPartitions(String id) {
                    return counts.get(id);
                }

                public boolean isStateful(String id) {
                    return stateful.contains(id);
                }
            });
        List<String> text = new ArrayList<>();
        new TreeMap<>(made.members()).forEach((member, own) ->
            text.add(member + "|" + shown(own.activeTasks()) + "|" + shown(own.standbyTasks())));
        return String.join(" ", text);
    }

    private static Map<String, Set<Integer>> tasks(String text) {
        Map<String, Set<Integer>> tasks = new TreeMap<>();
        for (String part : text.isEmpty() ? new String[0] : text.split(",")) {
            String[] parts = part.split(":");
            Set<Integer> partitions = new TreeSet<>();
            for (String partition : parts[1].split("\\.")) {
                partitions.add(Integer.parseInt(partition));
            }
            tasks.put(parts[0], partitions);
        }
        return tasks;
    }

    private static String shown(Map<String, Set<Integer>> tasks) {
        List<String> shown = new ArrayList<>();
        new TreeMap<>(tasks).forEach((id, partitions) ->
            shown.add(id + ":" + String.join(".", new TreeSet<>(partitions).stream().map(String::valueOf).toList())));
        return String.join(",", shown);
    }
}
