import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.camel.CamelContext;
import org.apache.camel.Message;
import org.apache.camel.ProducerTemplate;
import org.apache.camel.builder.RouteBuilder;
import org.apache.camel.component.amqp.AMQPComponent;
import org.apache.camel.impl.DefaultCamelContext;

/** A client asks for prices, and sends orders through a virtual topic to concurrent workers. */
public class Routes extends RouteBuilder {
    private static final String WORKERS =
            "worker:queue:Consumer.billing.VirtualTopic.orders"
                    + "?concurrentConsumers=3&transacted=true&cacheLevelName=CACHE_CONSUMER";
    /** The kill follows these orders. A group without unacknowledged messages can move when its leader changes. */
    private static final int ORDERS_BEFORE_THE_KILL = 40;

    private final Map<String, Thread> threadsOfGroups = new ConcurrentHashMap<>();

    @Override
    public void configure() {
        from("worker:queue:prices").transform(simple("${body}"));
        from(WORKERS)
                .process(exchange -> checkOwner(exchange.getIn()))
                .to("worker:queue:results,archive");
        from("client:queue:results,unused").process(exchange -> System.out.println("got " + exchange.getIn().getBody()));
    }

    private void checkOwner(Message order) {
        Thread thread = Thread.currentThread();
        Thread owner = threadsOfGroups.computeIfAbsent(order.getHeader("JMSXGroupID", String.class), group -> thread);
        if (owner != thread && order.getBody(Integer.class) < ORDERS_BEFORE_THE_KILL) {
            System.out.println("got a group on two consumers");
        }
    }

    public static void main(String[] urls) throws Exception {
        CamelContext context = new DefaultCamelContext();
        context.addComponent("worker", AMQPComponent.amqpComponent(urls[0]));
        context.addComponent("client", AMQPComponent.amqpComponent(urls[1]));
        context.addRoutes(new Routes());
        context.start();
        // The workers start in the background, and the virtual topic has no queue before its first consumer.
        context.createConsumerTemplate().receiveNoWait("worker:queue:Consumer.billing.VirtualTopic.orders");
        ProducerTemplate client = context.createProducerTemplate();
        System.out.println("ready");
        int count = new Scanner(System.in).nextInt();
        for (int number = 0; number < count; number++) {
            String price = client.requestBody("client:queue:prices", "" + number, String.class);
            client.sendBodyAndHeader("client:topic:VirtualTopic.orders", price, "JMSXGroupID", "customer-" + number % 5);
        }
        Thread.currentThread().join();
    }
}
