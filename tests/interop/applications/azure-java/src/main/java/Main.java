import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Scanner;

/** The arguments are the connection strings of three brokers. service_bus.py describes the other input and output. */
public final class Main {
    static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final Scanner INPUT = new Scanner(System.in);
    /** Those of the live brokers. */
    static List<String> addresses;

    public static void main(String[] arguments) {
        addresses = List.of(arguments);
        check("the administration client creates the entities", Administration::run);
        check("locks and dead letters", ServiceBus::locksAndDeadLetters);
        check("scheduling and deferral", ServiceBus::schedulingAndDeferral);
        check("topics, forwarding and rule actions", ServiceBus::topics);
        check("a transaction sends and settles, in any order of calls", Transactions::commitAndRollback);
        check("a transaction whose lock has expired sends nothing", Transactions::lostLock);
        check("a transaction dead-letters, and settles a deferred message", Transactions::otherSettlements);
        check("Event Hubs: properties and positions", () -> EventHubs.sendAndReceive(0));
        check("a session and a transaction survive their leader", ServiceBus::sessionsAcrossAFailover);
        check("Event Hubs: sending and receiving after a broker has died", () -> EventHubs.sendAndReceive(3));
        System.out.println("done");
    }

    static List<String> ask(String request) {
        System.out.println(request);
        return List.of(INPUT.nextLine().split(" "));
    }

    static void expect(Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            throw new AssertionError(actual + ", expected " + expected);
        }
    }

    static <T extends Exception> T failure(Class<T> kind, Runnable attempt) {
        try {
            attempt.run();
        } catch (RuntimeException error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                if (kind.isInstance(cause)) {
                    return kind.cast(cause);
                }
            }
            throw error;
        }
        throw new AssertionError("no " + kind.getSimpleName());
    }

    private static void check(String name, Runnable scenario) {
        try {
            scenario.run();
            System.out.println("pass " + name);
        } catch (RuntimeException | AssertionError error) {
            error.printStackTrace();
            System.out.println("FAIL " + name + ": " + error.toString().replace('\n', ' '));
        }
    }
}
