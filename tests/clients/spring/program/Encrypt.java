package program;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.MapConfigurationPropertySource;
import org.springframework.cloud.bootstrap.encrypt.KeyProperties;
import org.springframework.cloud.bootstrap.encrypt.RsaProperties;
import org.springframework.cloud.bootstrap.encrypt.TextEncryptorUtils;

/** Encrypts the text in the first file as Spring does with the settings in each further file. */
public class Encrypt {
    public static void main(String[] files) throws Exception {
        for (int at = 1; at < files.length; at++) {
            var settings = new Properties();
            settings.load(Files.newBufferedReader(Path.of(files[at])));
            var binder = new Binder(new MapConfigurationPropertySource(settings));
            var key = binder.bindOrCreate("encrypt", KeyProperties.class);
            var rsa = binder.bindOrCreate("encrypt.rsa", RsaProperties.class);
            var encryptor = TextEncryptorUtils.createTextEncryptor(key, rsa);
            System.out.println(encryptor.encrypt(Files.readString(Path.of(files[0]))));
        }
    }
}
