import java.util.List;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/**
 * A candidate that holds a Redisson RLock. Run it with `--store redis`.
 *
 * Its watchdog timeout is ONETHRONE_LEASE_S. With the argument `defaults`, it keeps Redisson's own timeout.
 */
public class Locker {
    public static void main(String[] args) throws InterruptedException {
        Config config = new Config();
        config.useSingleServer().setAddress(System.getenv("REDIS_URL"));
        if (!List.of(args).contains("defaults")) {
            config.setLockWatchdogTimeout((long) (1000 * Double.parseDouble(System.getenv("ONETHRONE_LEASE_S"))));
        }
        try {
            compete(Redisson.create(config).getLock("leader"));
        } catch (RuntimeException e) {
            e.printStackTrace();
            System.exit(1); // otherwise Redisson's threads could keep the process alive
        }
    }

    static void compete(RLock lock) throws InterruptedException {
        while (true) {
            try {
                lead(lock);
            } catch (RedisException | IllegalMonitorStateException e) {
                // Redis is unreachable, or unlock() found that the lock had expired.
                System.err.println("lock error: " + e);
                Thread.sleep(1000);
            }
        }
    }

    static void lead(RLock lock) throws InterruptedException {
        lock.lock();
        try {
            System.out.println("LEAD");
            // The watchdog renews the lock, but does not tell us when it is lost. So we ask Redis each time.
            while (lock.isHeldByCurrentThread()) {
                System.out.println("ACT"); // your work goes here
                Thread.sleep(200);
            }
        } finally {
            lock.unlock();
        }
    }
}
