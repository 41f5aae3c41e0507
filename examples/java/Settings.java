import java.io.ByteArrayInputStream;
import java.net.HttpURLConnection;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** The nodes, the token and the files for TLS, from the environment. */
class Settings {
    static final String[] NODES = get("ENDPOINTS", "127.0.0.1:2379").split(",");
    static final String TOKEN = get("TOKEN", null);
    static final String CACERT = get("CACERT", null);
    static final String CERT = get("CERT", null);

    static HttpURLConnection open(String node, String path) throws Exception {
        var url = URI.create((CACERT == null ? "http://" : "https://") + node + path).toURL();
        var call = (HttpURLConnection) url.openConnection();
        call.setRequestProperty("Content-Type", "application/json");
        if (TOKEN != null) call.setRequestProperty("Authorization", "Bearer " + TOKEN);
        if (call instanceof HttpsURLConnection secure) secure.setSSLSocketFactory(tls().getSocketFactory());
        return call;
    }

    private static SSLContext tls() throws Exception {
        var store = KeyStore.getInstance("JKS");
        var password = new char[0];
        store.load(null, null);
        for (var authority : certificates(CACERT)) store.setCertificateEntry("ca" + store.size(), authority);
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        if (CERT != null) {
            var chain = certificates(CERT);
            var pem = Files.readString(Path.of(get("KEY", null))).replaceAll("-----.*-----", "");
            var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem));
            var key = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm()).generatePrivate(encoded);
            store.setKeyEntry("user", key, password, chain);
        }
        var keys = KeyManagerFactory.getInstance("SunX509");
        keys.init(store, password);
        var context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    private static Certificate[] certificates(String file) throws Exception {
        var pem = new ByteArrayInputStream(Files.readAllBytes(Path.of(file)));
        return CertificateFactory.getInstance("X.509").generateCertificates(pem).toArray(Certificate[]::new);
    }

    private static String get(String name, String otherwise) {
        String value = System.getenv("COORDINATOR_" + name);
        return value == null || value.isEmpty() ? otherwise : value;
    }
}
