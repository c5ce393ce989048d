import java.net.URI;
import java.time.Duration;
import java.util.concurrent.locks.Lock;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Runs one-second jobs under a lock. Nothing renews the lock, so it abandons a job when the lock may have expired. */
public class Candidate {
    public static void main(String[] arguments) throws InterruptedException {
        var lease = Duration.ofMillis((long) (1000 * Double.parseDouble(System.getenv("ONETHRONE_LEASE_S"))));
        var url = URI.create(System.getenv("REDIS_URL"));
        var connections = new LettuceConnectionFactory(url.getHost(), url.getPort());
        connections.afterPropertiesSet();
        var lock = new RedisLockRegistry(connections, "locks", lease.toMillis()).obtain("job");
        while (true) {
            try {
                tryJob(lock, lease);
            } catch (RuntimeException error) {
                System.err.println("lock error: " + error);
            }
            Thread.sleep(100);
        }
    }

    private static void tryJob(Lock lock, Duration lease) throws InterruptedException {
        long asked = System.nanoTime();
        if (!lock.tryLock()) {
            return;
        }
        try {
            System.out.println("LEAD");
            for (int step = 0; step < 5 && System.nanoTime() - asked < 0.9 * lease.toNanos(); step++) {
                System.out.println("ACT");
                Thread.sleep(200);
            }
        } finally {
            lock.unlock();
        }
    }
}
