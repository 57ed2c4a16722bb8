// Lets the user decide what the broker has refused to write. A refusal names the member of the request that decides it.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { toError } from "../../core/api";
import type { Schema } from "../../core/schema";
import { Checkbox, Select } from "../../ui/fields";

type Allowance = Schema<"Allowance">;
type Partitioner = Schema<"Partitioner">;

const ALLOWANCES: [Allowance, string][] = [
  ["expired", "Write records that retention deletes at once"],
  ["plain", "Mix records with and without a schema"],
  ["foreign", "Write records with another schema than the topic's"],
  ["gaps", "Continue although deletions may be missed"],
  ["overwrite", "Replace newer records of the same keys"],
];
const PARTITIONERS: [Partitioner | "", string][] = [["", "Not chosen"], ["java", "Java"], ["librdkafka", "librdkafka"], ["sarama", "Sarama"]];

interface Overrides {
  /** The members to add to the request. */
  members: { allow: Allowance[]; partitioner: Partitioner | null };
  /** Offers the decision that an error names, and throws the error again. */
  offer: (thrown: unknown) => never;
  controls: VNode;
}

export function useOverrides(): Overrides {
  const [refusals, setRefusals] = useState("");
  const [allow, setAllow] = useState<Allowance[]>([]);
  const [partitioner, setPartitioner] = useState<Partitioner | "">("");
  const offer = (thrown: unknown): never => {
    setRefusals((before) => before + toError(thrown).message);
    throw thrown;
  };
  const choose = (word: Allowance, isAllowed: boolean): void => setAllow([...allow.filter((each) => each !== word), ...(isAllowed ? [word] : [])]);
  const controls = (
    <>
      {refusals.includes('"partitioner"') && <Select label="Partitioner" hint="The library of the topic's producers." options={PARTITIONERS} value={partitioner} onChange={setPartitioner} />}
      {ALLOWANCES.filter(([word]) => refusals.includes(`"allow": ["${word}"]`)).map(([word, label]) => (
        <Checkbox key={word} label={label} value={allow.includes(word)} onChange={(isAllowed) => choose(word, isAllowed)} />
      ))}
    </>
  );
  return { members: { allow, partitioner: partitioner || null }, offer, controls };
}
