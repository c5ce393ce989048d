// A set of numbers, replicated by jgroups-raft. It serves Onethrone's client requests on port 7000.
import java.io.*;
import java.net.*;
import java.util.*;
import org.jgroups.JChannel;
import org.jgroups.raft.*;

public class JGroupsRaftServer implements StateMachine {
    final Set<String> values = new TreeSet<>();

    public synchronized byte[] apply(byte[] data, int offset, int length, boolean respond) {
        String[] request = new String(data, offset, length).split(" ");
        if (request[0].equals("write")) values.add(request[1]);
        if (request[0].equals("read_all")) return ("ok " + String.join(" ", values)).getBytes();
        return (request[0].equals("read") && values.contains(request[1]) ? "ok " + request[1] : "ok").getBytes();
    }

    public synchronized void readContentFrom(DataInput in) {
        values.clear();
        try {
            for (int left = in.readInt(); left > 0; left--) values.add(in.readUTF());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    public synchronized void writeContentTo(DataOutput out) throws IOException {
        out.writeInt(values.size());
        for (String value : values) out.writeUTF(value);
    }

    static String answer(RaftHandle raft, String request) {
        byte[] data = request.getBytes();
        boolean writes = request.startsWith("write");
        if (raft.leader() == null) return "fail no leader";
        try {
            boolean logged = writes || System.getProperty("reads").equals("set");
            return new String(logged ? raft.set(data, 0, data.length) : raft.get(data, 0, data.length));
        } catch (Exception error) {
            return (writes ? "info " : "fail ") + error.toString().replace('\n', ' ');
        }
    }

    public static void main(String[] arguments) throws Exception {
        JChannel channel = new JChannel("stack.xml").name(arguments[0]);
        RaftHandle raft = new RaftHandle(channel, new JGroupsRaftServer());
        raft.addRoleListener(role -> System.out.println("role " + role + " in term " + raft.currentTerm()));
        channel.connect("test");
        Runtime.getRuntime().addShutdownHook(new Thread(channel::close));
        ServerSocket listener = new ServerSocket(7000, 50, InetAddress.getLoopbackAddress());
        while (true) {
            Socket client = listener.accept();
            new Thread(() -> {
                try (client) {
                    PrintStream out = new PrintStream(client.getOutputStream(), true);
                    new BufferedReader(new InputStreamReader(client.getInputStream())).lines().forEach(line -> out.print(answer(raft, line) + "\n"));
                } catch (IOException | UncheckedIOException gone) {
                }
            }).start();
        }
    }
}
