import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends each input line, "TOPIC CODEC ID BODY", with Kafka's own producer. The argument is the broker's address. */
public class Produce {
  public static void main(String[] args) throws Exception {
    var producers = new HashMap<String, KafkaProducer<String, String>>();
    var sent = new ArrayList<Future<?>>();
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      String[] field = line.split(" ", 4);
      var record = new ProducerRecord<String, String>(field[0], field[1], field[3]);
      record.headers().add("warifu-event-id", field[2].getBytes(StandardCharsets.UTF_8));
      sent.add(producers.computeIfAbsent(field[1], codec -> new KafkaProducer<>(
          Map.of("bootstrap.servers", args[0], "compression.type", codec, "linger.ms", 60_000, "batch.size", 900_000),
          new StringSerializer(), new StringSerializer())).send(record));
    }
    producers.values().forEach(KafkaProducer::close);
    for (var result : sent) {
      result.get();
    }
  }
}
