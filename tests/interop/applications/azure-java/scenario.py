"""Microsoft's SDKs for Java: Service Bus with its administration client and transactions, and Event Hubs."""

import os
import tempfile

from harness import java, output
from service_bus import cluster, drive

with cluster() as brokers, tempfile.TemporaryDirectory() as directory:
    store, password = f"{directory}/truststore.p12", "password"
    options = ["-keystore", store, "-storepass", password, "-noprompt"]
    output("keytool", "-importcert", "-file", os.environ["SSL_CERT_FILE"], *options)
    program, *arguments = java("Main")
    drive(
        brokers,
        program,
        f"-Djavax.net.ssl.trustStore={store}",
        f"-Djavax.net.ssl.trustStorePassword={password}",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        *arguments,
    )
