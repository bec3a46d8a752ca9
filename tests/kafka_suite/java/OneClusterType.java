package harness;

import org.junit.jupiter.api.extension.*;

/** Leaves out the run on combined nodes of a test that has just run with separate controllers. */
public final class OneClusterType implements ExecutionCondition {
    static final String REASON = "has run with separate controllers";

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (context.getDisplayName().contains("Type=Raft-")) {
            ExtensionContext.Store store = context.getParent().orElseThrow().getStore(ExtensionContext.Namespace.GLOBAL);
            if (context.getDisplayName().contains("Type=Raft-Isolated")) store.put(REASON, true);
            else if (store.get(REASON) != null) return ConditionEvaluationResult.disabled(REASON);
        }
        return ConditionEvaluationResult.enabled("");
    }
}
