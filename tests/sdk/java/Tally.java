import io.grpc.netty.shaded.io.grpc.netty.GrpcSslContexts;
import io.temporal.activity.ActivityInterface;
import io.temporal.activity.ActivityOptions;
import io.temporal.client.WorkflowClient;
import io.temporal.client.WorkflowClientOptions;
import io.temporal.client.WorkflowOptions;
import io.temporal.serviceclient.WorkflowServiceStubs;
import io.temporal.serviceclient.WorkflowServiceStubsOptions;
import io.temporal.worker.WorkerFactory;
import io.temporal.workflow.SignalMethod;
import io.temporal.workflow.Workflow;
import io.temporal.workflow.WorkflowInterface;
import io.temporal.workflow.WorkflowMethod;
import java.io.File;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Scanner;

/** The program that tests/sdk/python/tally.py describes. Its argument is the address. */
public final class Tally {
    @ActivityInterface
    public interface Echo {
        String echo(String text);
    }

    @WorkflowInterface
    public interface Items {
        @WorkflowMethod
        String run(boolean waits);

        @SignalMethod
        void add(String item);
    }

    public static final class CollectedItems implements Items {
        private final List<String> items = new ArrayList<>();

        @Override
        public String run(boolean waits) {
            Workflow.await(() -> !waits || items.contains("close"));
            var options = ActivityOptions.newBuilder().setStartToCloseTimeout(Duration.ofSeconds(10)).build();
            return Workflow.newActivityStub(Echo.class, options).echo(String.join(",", items));
        }

        @Override
        public void add(String item) {
            items.add(item);
        }
    }

    public static void main(String[] arguments) throws IOException {
        var tls = GrpcSslContexts.forClient()
                .keyManager(new File("tls.crt"), new File("tls.key")).trustManager(new File("ca.crt")).build();
        var service = WorkflowServiceStubs.newServiceStubs(
                WorkflowServiceStubsOptions.newBuilder().setTarget(arguments[0]).setSslContext(tls).build());
        var client = WorkflowClient.newInstance(service, WorkflowClientOptions.newBuilder().setNamespace("shop").build());
        var workers = WorkerFactory.newInstance(client);
        var worker = workers.newWorker("java");
        worker.registerWorkflowImplementationTypes(CollectedItems.class);
        worker.registerActivitiesImplementations((Echo) text -> text);
        workers.start();
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var words = lines.nextLine().split(" ");
            new Thread(() -> System.out.println(words[0] + " " + serve(client, words))).start();
        }
        System.exit(0);
    }

    private static String serve(WorkflowClient client, String[] words) {
        try {
            if (words[1].equals("result")) {
                return "ok " + client.newUntypedWorkflowStub(words[2]).getResult(String.class);
            } else if (words[1].equals("signal")) {
                client.newUntypedWorkflowStub(words[2]).signal("add", words[3]);
            } else {
                var options = WorkflowOptions.newBuilder().setWorkflowId(words[2]).setTaskQueue("java").build();
                client.newUntypedWorkflowStub("Items", options).start(words[1].equals("open"));
            }
            return "ok ";
        } catch (RuntimeException error) {
            return "failed " + (error + " " + error.getCause()).replace('\n', ' ');
        }
    }
}
