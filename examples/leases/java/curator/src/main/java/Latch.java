import java.util.List;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.ExponentialBackoffRetry;

/**
 * A candidate that uses Curator's LeaderLatch. Run it with `--store zookeeper`.
 *
 * Its session timeout is ONETHRONE_LEASE_S. With the argument `defaults`, it keeps Curator's own timeouts.
 */
public class Latch {
    public static void main(String[] args) throws Exception {
        CuratorFrameworkFactory.Builder builder = CuratorFrameworkFactory.builder()
                .connectString(System.getenv("ONETHRONE_STORE"))
                .retryPolicy(new ExponentialBackoffRetry(1000, 3));
        if (!List.of(args).contains("defaults")) {
            int leaseMs = (int) (1000 * Double.parseDouble(System.getenv("ONETHRONE_LEASE_S")));
            builder.sessionTimeoutMs(leaseMs).connectionTimeoutMs(leaseMs);
        }
        CuratorFramework client = builder.build();
        client.start();

        LeaderLatch latch = new LeaderLatch(client, "/leader", System.getenv("ONETHRONE_NAME"));
        latch.start();
        while (true) {
            latch.await();
            System.out.println("LEAD");
            while (latch.hasLeadership()) {
                System.out.println("ACT"); // your work goes here
                Thread.sleep(200);
            }
        }
    }
}
