import io.fabric8.kubernetes.client.ConfigBuilder;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderCallbacks;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderElectionConfigBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;

/** Works once the elector says that it leads, and exits when the elector says that it no longer does. */
public class Candidate {
    public static void main(String[] arguments) throws InterruptedException {
        var lease = Duration.ofSeconds((long) Math.ceil(Double.parseDouble(System.getenv("ONETHRONE_LEASE_S"))));
        var tenth = lease.dividedBy(10);
        // The elector waits for each request, and the default timeout and retries would outlast the lease.
        var connection = new ConfigBuilder()
                .withConnectionTimeout((int) tenth.toMillis())
                .withRequestTimeout((int) tenth.toMillis())
                .withRequestRetryBackoffLimit(0)
                .build();
        var elected = new CountDownLatch(1);
        Runnable stop = () -> Runtime.getRuntime().halt(1);
        var election = new LeaderElectionConfigBuilder()
                .withName("leader")
                .withLock(new LeaseLock("default", "leader", System.getenv("ONETHRONE_NAME")))
                .withLeaseDuration(lease)
                .withRenewDeadline(lease.dividedBy(2))
                .withRetryPeriod(tenth)
                .withReleaseOnCancel(true)
                .withLeaderCallbacks(new LeaderCallbacks(elected::countDown, stop, _ -> {}))
                .build();
        var client = new KubernetesClientBuilder().withConfig(connection).build();
        client.leaderElector().withConfig(election).build().start();

        elected.await();
        System.out.println("LEAD");
        while (true) {
            System.out.println("ACT");
            Thread.sleep(200);
        }
    }
}
