/** The users of a real etcd, managed over its JSON gateway as `etcdctl` does over gRPC. */
import { readFileSync } from "node:fs";
import { request as plain } from "node:http";
import { request as secure } from "node:https";
import type { ClientTls } from "../../src/embed/tls.ts";

export class EtcdUsers {
  readonly #url: string;
  readonly #pem: Readonly<Record<string, Buffer>>;
  #token = "";
  /** The password of `root`, once authentication is enabled. */
  #password: string | undefined;

  /** `url` begins with `http://` or `https://`. */
  constructor(url: string, tls?: ClientTls) {
    this.#url = url;
    const { trustedCaFile: ca, certFile: cert, keyFile: key } = tls ?? {};
    const files = Object.entries({ ca, cert, key }).filter(([, file]) => file !== undefined);
    this.#pem = Object.fromEntries(files.map(([name, file]) => [name, readFileSync(file!)]));
  }

  /** With a role of the same name. The role `root` may do everything. */
  async add(name: string, password: string): Promise<void> {
    await this.#post("auth/user/add", { name, password });
    await this.#post("auth/role/add", { name });
    await this.#post("auth/user/grant", { user: name, role: name });
  }

  /** Lets the role read and write the keys from `key` up to `end`. */
  async grant(role: string, key: string, end: string): Promise<void> {
    // The previous token may have expired.
    if (this.#password !== undefined) await this.logIn(this.#password);
    const base64 = (text: string): string => Buffer.from(text).toString("base64");
    await this.#post("auth/role/grant", {
      name: role,
      perm: { permType: "READWRITE", key: base64(key), range_end: base64(end) },
    });
  }

  /** Enables authentication, and authenticates this object as `root`. */
  async enable(password: string): Promise<void> {
    await this.#post("auth/enable", {});
    this.#password = password;
    await this.logIn(password);
  }

  async logIn(password: string): Promise<void> {
    this.#token = "";
    this.#token = (await this.#post("auth/authenticate", { name: "root", password })).token ?? "";
  }

  /** Whether the last token is still valid. The request extends its lifetime. */
  async isLoggedIn(): Promise<boolean> {
    return this.#post("auth/user/list", {}).then(
      () => true,
      () => false,
    );
  }

  #post(path: string, body: object): Promise<{ readonly token?: string }> {
    const options = {
      method: "POST",
      agent: false as const,
      ...this.#pem,
      headers: this.#token === "" ? {} : { authorization: this.#token },
    };
    return new Promise((resolve, reject) => {
      const url = `${this.#url}/v3/${path}`;
      const call = (url.startsWith("https:") ? secure : plain)(url, options, async (answer) => {
        let text = "";
        for await (const part of answer.setEncoding("utf8")) text += part;
        if (answer.statusCode === 200) resolve(JSON.parse(text) as { readonly token?: string });
        else reject(new Error(`${path}: ${text}`));
      });
      call.on("error", reject);
      call.end(JSON.stringify(body));
    });
  }
}
