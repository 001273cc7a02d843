import io.temporal.activity.ActivityInterface;
import io.temporal.activity.ActivityOptions;
import io.temporal.client.WorkflowClient;
import io.temporal.client.WorkflowClientOptions;
import io.temporal.client.WorkflowOptions;
import io.temporal.client.WorkflowStub;
import io.temporal.client.WorkflowTargetOptions;
import io.temporal.common.RetryOptions;
import io.temporal.common.SearchAttributeKey;
import io.temporal.common.SearchAttributes;
import io.temporal.failure.ApplicationFailure;
import io.temporal.serviceclient.WorkflowServiceStubs;
import io.temporal.serviceclient.WorkflowServiceStubsOptions;
import io.temporal.worker.Worker;
import io.temporal.worker.WorkerFactory;
import io.temporal.workflow.QueryMethod;
import io.temporal.workflow.SignalMethod;
import io.temporal.workflow.UpdateMethod;
import io.temporal.workflow.Workflow;
import io.temporal.workflow.WorkflowInterface;
import io.temporal.workflow.WorkflowMethod;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;

/** An application of the Java SDK. It reads lines of `COMMAND ADDRESS`, and prints the outcome of each. */
public final class Orders {
    /** The namespace has it with the type Text. */
    private static final SearchAttributeKey<String> CUSTOMER = SearchAttributeKey.forKeyword("Customer");
    private static final String QUEUE = "orders";

    @ActivityInterface
    public interface Bank {
        String charge(String item);
    }

    @WorkflowInterface
    public interface Order {
        @WorkflowMethod
        String run();

        @UpdateMethod
        String add(String item);

        @QueryMethod
        List<String> items();

        @SignalMethod
        void close();
    }

    /** Its first attempt fails when it is closed, and the second completes. */
    public static final class RetriedOrder implements Order {
        private final Bank bank = Workflow.newActivityStub(
                Bank.class, ActivityOptions.newBuilder().setStartToCloseTimeout(Duration.ofSeconds(10)).build());
        private final List<String> items = new ArrayList<>();
        private boolean isClosed;

        @Override
        public String run() {
            if (Workflow.getInfo().getAttempt() == 1) {
                Workflow.await(() -> isClosed);
                throw ApplicationFailure.newFailure("the first attempt", "Retried");
            }
            Workflow.sleep(Duration.ofMillis(10));
            return "done for " + Workflow.getTypedSearchAttributes().get(CUSTOMER);
        }

        @Override
        public String add(String item) {
            items.add(item);
            return bank.charge(item);
        }

        @Override
        public List<String> items() {
            return items;
        }

        @Override
        public void close() {
            isClosed = true;
        }
    }

    private Orders() {}

    public static void main(String[] arguments) {
        try (Scanner input = new Scanner(System.in)) {
            while (input.hasNext()) {
                String command = input.next();
                WorkflowClient client = serve(input.next());
                System.out.println(command.equals("begin") ? begin(client) : end(client));
            }
        } catch (RuntimeException failure) {
            failure.printStackTrace();
        }
        System.exit(0);
    }

    private static WorkflowClient serve(String address) {
        WorkflowClient client = WorkflowClient.newInstance(
                WorkflowServiceStubs.newServiceStubs(WorkflowServiceStubsOptions.newBuilder().setTarget(address).build()),
                WorkflowClientOptions.newBuilder().setNamespace("shop").build());
        WorkerFactory factory = WorkerFactory.newInstance(client);
        Worker worker = factory.newWorker(QUEUE);
        worker.registerWorkflowImplementationTypes(RetriedOrder.class);
        worker.registerActivitiesImplementations((Bank) item -> "charged " + item);
        factory.start();
        return client;
    }

    private static String begin(WorkflowClient client) {
        Order order = client.newWorkflowStub(Order.class, WorkflowOptions.newBuilder()
                .setWorkflowId("order")
                .setTaskQueue(QUEUE)
                .setWorkflowExecutionTimeout(Duration.ofMinutes(5))
                .setRetryOptions(RetryOptions.newBuilder().setInitialInterval(Duration.ofMillis(10)).build())
                .setTypedSearchAttributes(SearchAttributes.newBuilder().set(CUSTOMER, "acme").build())
                .build());
        WorkflowClient.start(order::run);
        return order.add("tea");
    }

    private static String end(WorkflowClient client) {
        Order order = client.newWorkflowStub(Order.class, "order");
        String charged = order.add("milk") + " " + order.items();
        String run = WorkflowStub.fromTyped(order).describe().getExecution().getRunId();
        order.close();
        WorkflowStub first = client.newUntypedWorkflowStub(
                WorkflowTargetOptions.newBuilder().setWorkflowId("order").setRunId(run).build());
        return charged + " " + first.getResult(String.class);
    }
}
