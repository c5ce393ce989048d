import io.kubernetes.client.extended.leaderelection.LeaderElectionConfig;
import io.kubernetes.client.extended.leaderelection.LeaderElector;
import io.kubernetes.client.extended.leaderelection.resourcelock.ConfigMapLock;
import io.kubernetes.client.util.Config;
import java.io.IOException;
import java.time.Duration;

/** Works once the elector says that it leads, and exits when the elector says that it no longer does. */
public class Candidate {
    public static void main(String[] arguments) throws IOException {
        var lease = Duration.ofSeconds((long) Math.ceil(Double.parseDouble(System.getenv("ONETHRONE_LEASE_S"))));
        var lock = new ConfigMapLock("default", "leader", System.getenv("ONETHRONE_NAME"), Config.defaultClient());
        var renewDeadline = lease.multipliedBy(2).dividedBy(3);
        var election = new LeaderElectionConfig(lock, lease, renewDeadline, renewDeadline.dividedBy(5));
        new LeaderElector(election).run(Candidate::work, () -> Runtime.getRuntime().halt(1));
    }

    private static void work() {
        System.out.println("LEAD");
        try {
            while (true) {
                System.out.println("ACT");
                Thread.sleep(200);
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
