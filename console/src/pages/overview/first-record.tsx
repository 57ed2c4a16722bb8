// How to send the first record, with this broker's addresses.
import type { VNode } from "preact";
import { setParameters, useParameter } from "../../core/router";
import { useSession } from "../../core/session";
import { Segments } from "../../ui/button";
import { Card } from "../../ui/layout";
import { Code } from "../../ui/text";
import type { Cluster } from "./api";

const TOOLS = ["klamm", "kcat", "curl"] as const;
type Tool = (typeof TOOLS)[number];

/** One word of a shell's command, whatever it contains. */
function quoted(word: string): string {
  return /^[\w.:/=@-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`;
}

function commands({ address, tls, sasl }: Cluster["listener"], user: string | null): Record<Tool, string> {
  // A broker that listens on all interfaces is where this page came from.
  const broker = quoted(address.replace(/^(0\.0\.0\.0|\[::\])?(?=:\d+$)/, location.hostname));
  const name = user ?? "USER";
  const login = quoted(`${name}:PASSWORD`);
  const protocol = sasl ? `SASL_${tls ? "SSL" : "PLAINTEXT"}` : "SSL";
  const scram = sasl ? ["sasl.mechanism=SCRAM-SHA-256", `sasl.username=${name}`, "sasl.password=PASSWORD"] : [];
  const properties = sasl || tls ? [`security.protocol=${protocol}`, ...scram] : [];
  const curl = (body: string, target: string): string =>
    `curl${user === null ? "" : ` -u ${login}`} --json '${body}' ${quoted(new URL(target, location.href).href)}`;
  return {
    klamm: `echo 'Hello, Klamm' | klamm produce greetings -b ${broker}${tls ? " --tls" : ""}${sasl ? ` --as ${login}` : ""}`,
    kcat: `echo 'Hello, Klamm' | kcat -P -t greetings -b ${broker}${properties.map((each) => ` -X ${quoted(each)}`).join("")}`,
    curl: `${curl('{"name":"greetings"}', "api/v1/topics")}\n${curl('{"records":[{"value":"Hello, Klamm"}]}', "api/v1/topics/greetings/records")}`,
  };
}

export function FirstRecord({ cluster }: { cluster: Cluster }): VNode {
  const { user } = useSession();
  const chosen = useParameter("tool");
  const tool = TOOLS.find((each) => each === chosen) ?? "klamm";
  const options = TOOLS.map((each): [Tool, string] => [each, each]);
  return (
    <div class="overview-first">
      <Card title="Send the first record" actions={<Segments label="Tool" value={tool} options={options} onChange={(each) => setParameters({ tool: each })} />}>
        <div class="stack">
          <p class="muted">
            {user === null ? "No topic has a record yet." : "No topic that you may describe has a record."} Send one from a terminal, and this
            page counts it. Any Kafka client works with the same address.
          </p>
          <Code label="Command" text={commands(cluster.listener, user)[tool]} />
        </div>
      </Card>
    </div>
  );
}
