import java.time.Duration;
import java.util.Scanner;
import org.redisson.Redisson;
import org.redisson.api.RStream;
import org.redisson.api.stream.StreamAddArgs;
import org.redisson.api.stream.StreamCreateGroupArgs;
import org.redisson.api.stream.StreamReadGroupArgs;
import org.redisson.config.Config;

/** Adds jobs to a stream in database 1, and acknowledges and deletes each of them. */
public class Worker {
    private static RStream<String, Integer> open(String url) {
        Config config = new Config();
        config.useSingleServer().setAddress(url).setDatabase(1);
        return Redisson.create(config).getStream("jobs");
    }

    public static void main(String[] urls) {
        RStream<String, Integer> consumer = open(urls[0]), producer = open(urls[1]);
        consumer.createGroup(StreamCreateGroupArgs.name("workers").makeStream());
        new Thread(() -> consume(consumer)).start();
        System.out.println("ready");
        Scanner input = new Scanner(System.in);
        int count = input.nextInt();
        for (int number = 0; number < count; number++) {
            producer.add(StreamAddArgs.entry("number", number));
        }
        input.next();
        System.out.println("left " + producer.size() + " " + producer.getPendingInfo("workers").getTotal());
    }

    private static void consume(RStream<String, Integer> stream) {
        StreamReadGroupArgs arguments = StreamReadGroupArgs.neverDelivered().count(10).timeout(Duration.ofSeconds(1));
        while (true) {
            var jobs = stream.readGroup("workers", "one", arguments);
            if (jobs != null) {
                jobs.forEach((id, job) -> {
                    stream.ack("workers", id);
                    stream.remove(id);
                    System.out.println("got " + job.get("number"));
                });
            }
        }
    }
}
