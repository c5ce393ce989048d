import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderSelector;
import org.apache.curator.framework.recipes.leader.LeaderSelectorListenerAdapter;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** Leads for a second, and then queues again. The adapter interrupts it if the connection is suspended or lost. */
public class Candidate extends LeaderSelectorListenerAdapter {
    @Override
    public void takeLeadership(CuratorFramework client) throws InterruptedException {
        System.out.println("LEAD");
        for (int step = 0; step < 5; step++) {
            System.out.println("ACT");
            Thread.sleep(200);
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        int leaseMs = (int) (1000 * Double.parseDouble(System.getenv("ONETHRONE_LEASE_S")));
        var client = CuratorFrameworkFactory.builder()
                .connectString(System.getenv("ONETHRONE_STORE"))
                .namespace("app")
                .sessionTimeoutMs(leaseMs)
                .connectionTimeoutMs(leaseMs)
                .retryPolicy(new ExponentialBackoffRetry(leaseMs / 5, 3))
                .build();
        client.start();
        var selector = new LeaderSelector(client, "/leader", new Candidate());
        selector.setId(System.getenv("ONETHRONE_NAME"));
        selector.autoRequeue();
        selector.start();
        Thread.currentThread().join();
    }
}
