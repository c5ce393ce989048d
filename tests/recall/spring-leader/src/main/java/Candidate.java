import java.net.URI;
import java.time.Duration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.jedis.JedisClientConfiguration;
import org.springframework.data.redis.connection.jedis.JedisConnectionFactory;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

/** Works from when the initiator grants it the leadership until the initiator revokes it. */
public class Candidate extends DefaultCandidate {
    private volatile boolean isLeader;

    private Candidate() {
        super(System.getenv("ONETHRONE_NAME"), "leader");
    }

    @Override
    public void onGranted(Context context) {
        System.out.println("LEAD");
        isLeader = true;
    }

    @Override
    public void onRevoked(Context context) {
        isLeader = false;
    }

    public static void main(String[] arguments) throws InterruptedException {
        var lease = Duration.ofMillis((long) (1000 * Double.parseDouble(System.getenv("ONETHRONE_LEASE_S"))));
        var url = URI.create(System.getenv("REDIS_URL"));
        // The default timeouts suit the default lease of a minute.
        var timeout = lease.dividedBy(5);
        var connections = new JedisConnectionFactory(
                new RedisStandaloneConfiguration(url.getHost(), url.getPort()),
                JedisClientConfiguration.builder().connectTimeout(timeout).readTimeout(timeout).usePooling().build());
        connections.afterPropertiesSet();

        var candidate = new Candidate();
        var locks = new RedisLockRegistry(connections, "locks", lease.toMillis());
        var initiator = new LockRegistryLeaderInitiator(locks, candidate);
        initiator.setHeartBeatMillis(lease.toMillis() / 10);
        initiator.start();
        while (true) {
            if (candidate.isLeader) {
                System.out.println("ACT");
            }
            Thread.sleep(200);
        }
    }
}
