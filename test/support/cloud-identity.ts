/** Keeps the libraries of Google and Azure away from the credentials of this machine, and from any real metadata server. */
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";

/** The libraries take an empty variable for an absent one. */
const UNSET = [
  ...["GOOGLE_APPLICATION_CREDENTIALS", "google_application_credentials", "GCE_METADATA_IP"],
  ...["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"],
  ...["AZURE_FEDERATED_TOKEN_FILE", "AZURE_REGIONAL_AUTHORITY_NAME"],
  ...["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"].flatMap((name) => [name, name.toLowerCase()]),
];

/** Gives tokens as the metadata server of a pod on GKE does. It keeps no process alive. */
export class MetadataServer {
  token = "first-key";
  /** "late" answers with 404, as if it were none. "silent" never answers. */
  state: "up" | "late" | "silent" = "up";
  /** Runs for each request. */
  onRequest: () => void = () => {};
  readonly #server: Server = createServer(({ url }, response) => {
    const { state } = this;
    this.onRequest();
    if (state === "silent") return;
    const token = JSON.stringify({ access_token: this.token, expires_in: 3_599, token_type: "Bearer" });
    response.writeHead(state === "up" ? 200 : 404, { "metadata-flavor": "Google", connection: "close" });
    response.end(url!.includes("/token") ? token : "");
  });

  static async start(): Promise<MetadataServer> {
    const metadata = new MetadataServer();
    await once(metadata.#server.listen(0, "127.0.0.1").unref(), "listening");
    return metadata;
  }

  /** For a process that uses these libraries. `home` must be an empty directory. */
  env(home: string): Record<string, string> {
    const host = `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    return {
      ...Object.fromEntries(UNSET.map((name) => [name, ""])),
      HOME: home,
      CLOUDSDK_CONFIG: home,
      GCE_METADATA_HOST: host,
      METADATA_SERVER_DETECTION: "assume-present",
      AZURE_CONFIG_DIR: home,
      AZURE_AUTHORITY_HOST: `https://${host}`,
      AZURE_POD_IDENTITY_AUTHORITY_HOST: `http://${host}`,
      // The only source that is tried. The others would ask a metadata server, and run Azure's commands.
      AZURE_TOKEN_CREDENTIALS: "WorkloadIdentityCredential",
    };
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }
}
