// A mirror's page: its live state, its actions and its tabs.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { ApiError, get, path } from "../../core/api";
import { bytes, count, sentence, timeParts } from "../../core/format";
import { useQuery } from "../../core/query";
import { href, navigate } from "../../core/router";
import { Button, ChangeButton } from "../../ui/button";
import { Notice, Page, Stats, Tabs } from "../../ui/layout";
import { Messages } from "../../ui/messages";
import { Loaded } from "../../ui/states";
import { Text } from "../../ui/text";
import type { Mirror, Promotion } from "./api";
import { isReadOnly, timeLeft } from "./model";
import { PromoteDialog, PromotedDialog } from "./promote";
import { StartDialog } from "./start";
import { MirrorState } from "./state";
import { StopDialog, stopAction } from "./stop";
import { SettingsTab, TopicsTab } from "./tabs";
import { VerificationTab, VerifyDialog } from "./verification";

const REFRESH_MS = 2000;
const TABS = [["", "Topics"], ["verification", "Verification"], ["settings", "Settings"]] as const;

type Step = { kind: "change" | "verify" | "stop" } | { kind: "promote"; topic?: string } | { kind: "promoted"; promotion: Promotion };

function Summary({ mirror }: { mirror: Mirror }): VNode {
  const { state, lag, bytes_per_second, throttle, seconds_left, synced_at_ms, topics } = mirror;
  if (state === "stopped") {
    const advice = topics.some(isReadOnly) ? "Its topics stay read-only. Resume it, or promote them by force." : "No topic is read-only, so you can remove it.";
    return <Notice tone="warning" title="The mirror is stopped">{advice}</Notice>;
  }
  if (state === "promoted") {
    return <Notice tone="good" title="All topics are promoted">Nothing is copied any more. Remove the mirror to forget the source's login.</Notice>;
  }
  const promoted = topics.filter((topic) => !isReadOnly(topic)).length;
  const synced = synced_at_ms === null ? undefined : timeParts(synced_at_ms);
  return (
    <Stats
      stats={[
        ["Lag", count(lag), lag === null ? "Not all ends are known" : "Offsets to copy"],
        ["Rate", `${bytes(bytes_per_second)}/s`, throttle !== null && `Throttled to ${bytes(throttle)}/s`],
        ["Time left", timeLeft(mirror), lag !== null && lag > 0 && seconds_left === null && "The lag does not shrink"],
        ["Topics", count(topics.length), promoted > 0 && `${count(promoted)} promoted`],
        ["Last sync", synced?.clock.slice(0, 8) ?? "Not yet", synced && `${synced.day}, ${synced.zone}`],
      ]}
    />
  );
}

function Actions({ mirror, onStep }: { mirror: Mirror; onStep: (step: Step) => void }): VNode {
  const { state } = mirror;
  const stop = stopAction(mirror);
  const mayPromote = state === "running" || mirror.topics.some(isReadOnly);
  return (
    <>
      {state === "running" && <ChangeButton icon="edit" onClick={() => onStep({ kind: "change" })}>Change</ChangeButton>}
      {state === "stopped" && <ChangeButton icon="play" onClick={() => onStep({ kind: "change" })}>Resume</ChangeButton>}
      {state !== "stopped" && <Button icon="check" onClick={() => onStep({ kind: "verify" })}>Verify</Button>}
      {mayPromote && <ChangeButton kind="primary" onClick={() => onStep({ kind: "promote" })}>Promote</ChangeButton>}
      {stop && <ChangeButton kind="danger" icon={stop === "Stop" ? "pause" : "delete"} onClick={() => onStep({ kind: "stop" })}>{stop}</ChangeButton>}
    </>
  );
}

export function MirrorPage({ name, tab }: { name: string; tab: string }): VNode {
  const query = useQuery((signal) => get<Mirror>(path`api/v1/mirrors/${name}`, {}, signal), [name], { everyMs: REFRESH_MS });
  // A mirror that someone else removed must not stay on the screen.
  const mirror = query.error instanceof ApiError && query.error.status === 404 ? undefined : query.data;
  const [step, setStep] = useState<Step>();
  const [verifications, setVerifications] = useState(0);

  const current = TABS.find(([each]) => each === tab)?.[0] ?? "";
  const url = (each: string): string => href(each ? ["mirrors", name, each] : ["mirrors", name]);
  const advance = (next?: Step): void => {
    setStep(next);
    query.reload();
  };
  const close = (): void => advance();
  const showVerification = (): void => {
    setVerifications((before) => before + 1);
    navigate(url("verification"));
  };
  return (
    <Page
      title={name}
      parent={["Mirrors", href(["mirrors"])]}
      badges={mirror && <MirrorState mirror={mirror} />}
      actions={mirror && <Actions mirror={mirror} onStep={setStep} />}
    >
      <Loaded query={{ ...query, data: mirror }}>
        {(data) => (
          <>
            {data.error !== null && <Notice tone="bad" title="The last sync with the source failed"><Text value={sentence(data.error)} /></Notice>}
            <Summary mirror={data} />
            <Messages tone="bad" title="Selected topics that are not copied" messages={data.missing_topics.map((topic) => `topic ${topic}`)} />
            <Messages title="What does not carry over" messages={data.warnings} />
            <Tabs label="Views of the mirror" tabs={TABS.map(([each, text]) => [text, url(each), each === current])} />
            {current === "" && <TopicsTab mirror={data} onPromote={(topic) => setStep({ kind: "promote", topic })} />}
            {current === "verification" && <VerificationTab key={verifications} name={name} />}
            {current === "settings" && <SettingsTab mirror={data} />}
            {step?.kind === "change" && <StartDialog mirror={data} onClose={close} />}
            {step?.kind === "verify" && <VerifyDialog mirror={data} onDone={showVerification} onClose={close} />}
            {step?.kind === "promote" && (
              <PromoteDialog mirror={data} topic={step.topic} onDone={(promotion) => advance({ kind: "promoted", promotion })} onClose={close} />
            )}
            {step?.kind === "stop" && <StopDialog mirror={data} onClose={close} />}
          </>
        )}
      </Loaded>
      {/* Promoting the last topics of a stopped mirror may remove it. What is missing must be shown all the same. */}
      {step?.kind === "promoted" && <PromotedDialog promotion={step.promotion} onClose={close} />}
    </Page>
  );
}
