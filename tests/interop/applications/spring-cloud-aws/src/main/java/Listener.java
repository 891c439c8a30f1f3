import io.awspring.cloud.sqs.listener.SqsMessageListenerContainer;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.net.URI;
import java.util.Scanner;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.sqs.SqsAsyncClient;

/** A template sends to a queue that the listener container has created. Usage: Listener ENDPOINT QUEUE */
public class Listener {
    public static void main(String[] arguments) {
        String queue = arguments[1];
        SqsAsyncClient client = SqsAsyncClient.builder()
                .endpointOverride(URI.create(arguments[0]))
                .region(Region.US_EAST_1)
                .credentialsProvider(StaticCredentialsProvider.create(AwsBasicCredentials.create("test", "test")))
                .build();
        SqsMessageListenerContainer.<Object>builder()
                .sqsAsyncClient(client)
                .queueNames(queue)
                .messageListener(message -> System.out.println("got " + message.getPayload()))
                .build()
                .start();
        System.out.println("created");
        System.out.println("ready");
        SqsTemplate template = SqsTemplate.newTemplate(client);
        Scanner input = new Scanner(System.in);
        int count = input.nextInt();
        for (int number = 0; number < count; number++) {
            template.send(queue, Integer.toString(number));
        }
        input.next();
    }
}
