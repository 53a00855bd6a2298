import java.nio.file.Path;
import java.util.Set;
import org.apache.activemq.artemis.core.security.CheckType;
import org.apache.activemq.artemis.core.security.Role;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.spi.core.security.ActiveMQSecurityManager;

/** Starts the test broker. The user "sender" may only send, "creator" may not manage, and all others may do everything. */
public class Artemis implements ActiveMQSecurityManager {
  public static void main(String[] args) throws Exception {
    new EmbeddedActiveMQ().setConfigResourcePath(Path.of(args[0]).toUri().toString()).setSecurityManager(new Artemis()).start();
    Thread.currentThread().join();
  }

  @Override
  public boolean validateUser(String user, String password) {
    return true;
  }

  @Override
  public boolean validateUserAndRole(String user, String password, Set<Role> roles, CheckType check) {
    return "sender".equals(user) ? check == CheckType.SEND : !"creator".equals(user) || check != CheckType.MANAGE;
  }
}
