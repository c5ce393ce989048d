import java.nio.channels.Selector;
import java.util.Map;
import java.util.concurrent.*;
import java.util.concurrent.locks.LockSupport;

/** Waits for 20 ms in every way, again and again.  test_timed_waits.py describes the output. */
public class Waiter {
    interface Way { void await() throws Exception; }

    public static void main(String[] arguments) throws Exception {
        var selector = Selector.open();
        var executor = Executors.newScheduledThreadPool(1);
        var monitor = new Object();
        Map<String, Way> ways = Map.of(
            "sleep", () -> Thread.sleep(20),
            "monitor", () -> { synchronized (monitor) { monitor.wait(20); } },
            "park_wall", () -> LockSupport.parkUntil(System.currentTimeMillis() + 20),
            "semaphore", () -> new Semaphore(0).tryAcquire(20, TimeUnit.MILLISECONDS),
            "executor", () -> executor.schedule(() -> {}, 20, TimeUnit.MILLISECONDS).get(),
            "selector", () -> selector.select(20));
        System.out.println(ways.size());
        ways.forEach((name, way) -> new Thread(new FutureTask<Void>(() -> {
            while (true) {
                long before = System.nanoTime();
                way.await();
                System.out.println((System.nanoTime() < before ? "WRONG-" : "") + name + " " + System.currentTimeMillis() / 1000);
            }
        })).start());
    }
}
