// See ../test_restarts.py.
import java.io.*;
import java.nio.file.*;
import java.util.concurrent.locks.LockSupport;

public class Server {
    static void store(String name) {
        while (true) {
            try (FileOutputStream file = new FileOutputStream(name)) {
                file.getChannel().force(true);
                Files.move(Path.of(name), Path.of("value"), StandardCopyOption.ATOMIC_MOVE);
                System.out.println("stored");
            } catch (IOException error) {
                System.out.println(error.getMessage().contains("Input/output") ? "EIO" : error);
            }
        }
    }

    public static void main(String[] arguments) {
        sun.misc.Signal.handle(new sun.misc.Signal("TERM"), signal -> {});
        new Thread(() -> store("a")).start();
        new Thread(() -> store("b")).start();
        while (true) {
            LockSupport.parkNanos(1_000_000);
            System.out.println("tick");
        }
    }
}
