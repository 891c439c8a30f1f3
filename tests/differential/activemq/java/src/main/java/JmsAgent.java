import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import jakarta.jms.Connection;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import jakarta.jms.TextMessage;
import jakarta.jms.Topic;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Enumeration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.qpid.jms.JmsConnectionFactory;

/**
 * Makes the JMS calls of jms.py. Each socket has one JMS connection with one session, and carries one line of JSON for
 * each request and each response. Usage: JmsAgent PORT
 */
public class JmsAgent {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final String TOPIC = "/topic/";
  private static final String QUEUE = "/queue/";
  private static final String OPTIONS = "?jms.receiveNoWaitLocalOnly=true&jms.forceSyncSend=true";
  private static final Map<String, Integer> MODES =
      Map.of("auto", Session.AUTO_ACKNOWLEDGE, "client", Session.CLIENT_ACKNOWLEDGE, "tx", Session.SESSION_TRANSACTED);

  private final Map<String, MessageConsumer> consumers = new TreeMap<>();
  private Connection connection;
  private Session session;
  private Message lastReceived;

  public static void main(String[] args) throws IOException {
    try (var server = new ServerSocket(Integer.parseInt(args[0]), 200, InetAddress.getByName("127.0.0.1"))) {
      while (true) {
        var socket = server.accept();
        new Thread(() -> new JmsAgent().serve(socket)).start();
      }
    }
  }

  private void serve(Socket socket) {
    try (socket) {
      var requests = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
      for (String line; (line = requests.readLine()) != null; ) {
        Map<String, Object> response;
        try {
          response = Map.of("result", handle(JSON.readTree(line)));
        } catch (JMSException error) {
          error.printStackTrace();
          response = Map.of("error", error.getClass().getSimpleName());
        }
        socket.getOutputStream().write((JSON.writeValueAsString(response) + "\n").getBytes(StandardCharsets.UTF_8));
      }
      if (connection != null) connection.close();
    } catch (IOException | JMSException error) {
      error.printStackTrace();
    }
  }

  private Object handle(JsonNode request) throws JMSException, IOException {
    switch (request.get("op").asText()) {
      case "connect" -> connect(request);
      case "send" -> send(request);
      case "subscribe" -> subscribe(request);
      case "unsubscribe" -> consumers.remove(request.get("subscription").asText()).close();
      case "delete_durable" -> session.unsubscribe(request.get("durable").asText());
      case "ack" -> {
        if (lastReceived != null) lastReceived.acknowledge();
      }
      case "recover" -> session.recover();
      case "commit" -> session.commit();
      case "rollback" -> session.rollback();
      case "disconnect" -> connection.close();
      case "browse" -> {
        return browse(request);
      }
      case "poll" -> {
        return poll();
      }
      default -> throw new IllegalArgumentException("unknown operation in " + request);
    }
    return "ok";
  }

  private void connect(JsonNode request) throws JMSException {
    connection = new JmsConnectionFactory("amqp://127.0.0.1:" + request.get("port") + OPTIONS).createConnection();
    connection.setClientID(request.get("client_id").asText());
    session = connection.createSession(MODES.get(request.get("mode").asText()));
    connection.start();
  }

  private void send(JsonNode request) throws JMSException, IOException {
    try (MessageProducer producer = session.createProducer(destination(request))) {
      for (JsonNode id : request.get("ids")) {
        var message = session.createTextMessage(id.asText());
        for (var property : request.path("properties").properties()) {
          message.setObjectProperty(property.getKey(), JSON.treeToValue(property.getValue(), Object.class));
        }
        producer.send(message);
      }
    }
  }

  private void subscribe(JsonNode request) throws JMSException {
    var selector = request.path("selector").textValue();
    var noLocal = request.path("no_local").asBoolean();
    var durable = request.path("durable").textValue();
    consumers.put(
        request.get("subscription").asText(),
        durable == null
            ? session.createConsumer(destination(request), selector, noLocal)
            : session.createDurableSubscriber((Topic) destination(request), durable, selector, noLocal));
  }

  private List<String> browse(JsonNode request) throws JMSException {
    var bodies = new ArrayList<String>();
    try (var browser = session.createBrowser((Queue) destination(request), request.path("selector").textValue())) {
      for (Enumeration<?> messages = browser.getEnumeration(); messages.hasMoreElements(); ) {
        bodies.add(body((Message) messages.nextElement()));
      }
    }
    return bodies;
  }

  private List<Map<String, Object>> poll() throws JMSException {
    var deliveries = new ArrayList<Map<String, Object>>();
    for (var consumer : consumers.entrySet()) {
      for (Message message; (message = consumer.getValue().receiveNoWait()) != null; ) {
        lastReceived = message;
        var fields = new HashMap<String, Object>();
        for (Enumeration<?> names = message.getPropertyNames(); names.hasMoreElements(); ) {
          var name = (String) names.nextElement();
          fields.put(name, message.getObjectProperty(name));
        }
        fields.put("redelivered", message.getJMSRedelivered());
        fields.put("destination", name(message.getJMSDestination()));
        deliveries.add(Map.of("subscription", consumer.getKey(), "id", body(message), "fields", fields));
      }
    }
    return deliveries;
  }

  private Destination destination(JsonNode request) throws JMSException {
    var name = request.get("destination").asText();
    return name.startsWith(TOPIC)
        ? session.createTopic(name.substring(TOPIC.length()))
        : session.createQueue(name.substring(QUEUE.length()).replace("," + TOPIC, ",topic://"));
  }

  private static String name(Destination destination) throws JMSException {
    if (destination instanceof Topic topic) return TOPIC + topic.getTopicName();
    return destination instanceof Queue queue ? QUEUE + queue.getQueueName() : null;
  }

  private static String body(Message message) throws JMSException {
    if (message instanceof TextMessage text) return text.getText();
    return new String(message.getBody(byte[].class), StandardCharsets.UTF_8);
  }
}
