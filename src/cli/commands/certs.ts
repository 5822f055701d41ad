/** `quorate certs`: generates TLS certificates for a cluster. */
import { InvalidArgumentError } from "commander";
import type { QuorateCommand } from "../command.ts";
import { commaList, wholeNumber } from "../flags.ts";

const NAME = /^(\*\.)?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f:.]+$/;

/** `n1.example.org+10.0.0.1,n2.example.org`: commas separate hosts. A plus joins several names of one host. */
function parseHosts(text: string): readonly (readonly string[])[] {
  return commaList(text).map((machine) => {
    const names = machine.split("+").map((name) => name.trim());
    const wrong = names.find((name) => !NAME.test(name));
    if (names[0] === "client")
      throw new InvalidArgumentError('"client" is the name of the directory for client certificates.');
    if (wrong !== undefined) throw new InvalidArgumentError(`"${wrong}" is not a host name or IP address.`);
    return names;
  });
}

export function registerCerts(program: QuorateCommand): void {
  const certs = program
    .subcommand("certs", "generate TLS certificates for a cluster")
    .examples("$ quorate certs init certs --hosts n1.example.org,n2.example.org");

  certs
    .subcommand(
      "init",
      "create a certificate authority (CA), and a directory of certificates for each host and for clients; run it again to renew them",
    )
    .argument("<dir>")
    .requiredOption("--hosts <list>", "the members' hosts; + joins several names of one host", parseHosts)
    .option("--days <n>", "days until the certificates expire", wholeNumber(1, 36_500), 365)
    .examples(
      "$ quorate certs init certs --hosts n1.example.org,n2.example.org",
      "$ quorate certs init certs --hosts n1.example.org+10.0.0.1",
    )
    .action(
      async (
        dir: string,
        { hosts, days }: { readonly hosts: readonly (readonly string[])[]; readonly days: number },
      ) => {
        const { makeCertificates } = await import("../cluster/certificates.ts");
        await makeCertificates(dir, hosts, days);
        const directories = hosts.map((names) => `${dir}/${names[0]}`).join(", ");
        process.stdout.write(
          `${dir}/ca.key signs certificates: keep it secret, and do not copy it to the members\n${directories}: one for each host\n${dir}/client: for clients\n`,
        );
      },
    );
}
