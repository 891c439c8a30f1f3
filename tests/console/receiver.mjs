// Servers on loopback that the brokers call, and the certificate of those that use TLS.

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";

const directory = mkdtempSync(join(tmpdir(), "tidelog-console-"));
process.once("exit", () => rmSync(directory, { recursive: true }));
const [key, cert] = ["key.pem", "cert.pem"].map((name) => join(directory, name));
execFileSync("openssl", ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
  "-subj", "/CN=receiver", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE",
  "-keyout", key, "-out", cert], { stdio: "pipe" });

/** Serves requests until this process ends, and returns the server's origin. */
export const serve = async (scheme, handle) => {
  const server = scheme === "https"
    ? createTlsServer({ key: readFileSync(key), cert: readFileSync(cert) }, handle)
    : createServer(handle);
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `${scheme}://127.0.0.1:${server.address().port}`;
};

const receive = (request, response) =>
  response.writeHead(request.url === "/gone" ? 410 : 200, { connection: "close" }).end();

export const receiver = await serve("http", receive);
export const tlsReceiver = await serve("https", receive);

export const WEBHOOK_SETTINGS = ["rest.enable=true", `https.ca.location=${cert}`,
  `webhook.targets=${[receiver, tlsReceiver].map((origin) => new URL(origin).host)}`];
