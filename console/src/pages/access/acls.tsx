// The rules of the access control lists.
import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { ApiError, call } from "../../core/api";
import { setParameters, useParameter } from "../../core/router";
import { Button, ChangeButton } from "../../ui/button";
import { FormDialog } from "../../ui/dialog";
import { Search } from "../../ui/fields";
import { Card, Notice } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { Pager } from "../../ui/table";
import { Text, visible } from "../../ui/text";
import { toast } from "../../ui/toast";
import { AddRules } from "./add-rules";
import { type Rule, useList } from "./lists";
import { Rules } from "./rules";

export function hasNoAuthorizer(error: Error | undefined): boolean {
  return error instanceof ApiError && (error.body as { code?: string } | undefined)?.code === "SECURITY_DISABLED";
}

export function NoAuthorizer(): VNode {
  return (
    <Card>
      <Empty icon="lock" title="This cluster has no authorizer.">
        Every client may read, write and delete everything. ACLs come into force when a listener asks for a login, or when the brokers start
        with <code>authorization=acls</code>. Name an administrator in <code>super.users</code> first.
      </Empty>
    </Card>
  );
}

export function RemoveRuleButton({ rule, onClick }: { rule: Rule; onClick: () => void }): VNode {
  const label = visible(`Remove: ${rule.permission} ${rule.principal} to ${rule.operation} ${rule.resource}`);
  return <ChangeButton kind="quiet" icon="delete" label={label} onClick={onClick} />;
}

export function RemoveRule({ rule, onDone, onClose }: { rule: Rule; onDone: () => void; onClose: () => void }): VNode {
  const submit = async (): Promise<void> => {
    await call("DELETE", "api/v1/acls", { body: [rule] });
    toast("Removed the rule.");
    onDone();
  };
  return (
    <FormDialog wide title="Remove a rule" action="Remove" confirm={rule.principal} onSubmit={submit} onClose={onClose}>
      <Rules label="Rule to remove" rules={[rule]} />
      <p>
        {rule.permission === "deny" ? "What this rule denies becomes possible if another rule allows it." : "Clients lose this right unless another rule gives it."}
        {" "}That applies to connected clients too.
      </p>
    </FormDialog>
  );
}

export function Acls(): VNode {
  const [principal, search] = [useParameter("principal"), useParameter("search")];
  const query = useList("acls", { principal: principal || null });
  const [isAdding, setAdding] = useState(false);
  const [removing, setRemoving] = useState<Rule>();
  if (hasNoAuthorizer(query.error)) return <NoAuthorizer />;
  const remove = (rule: Rule): VNode => <RemoveRuleButton rule={rule} onClick={() => setRemoving(rule)} />;
  const empty = search || principal
    ? <Empty title="No rule matches." />
    : <Empty icon="access" title="No rules yet.">Only super users have access, unless <code>allow.everyone.if.no.acl.found</code> is set.</Empty>;
  const add = <ChangeButton kind="primary" icon="plus" onClick={() => setAdding(true)}>Add rules</ChangeButton>;
  return (
    <Card flush actions={<><Search label="Search rules" /><span class="grow" />{add}</>}>
      {principal && (
        <Notice actions={<Button onClick={() => setParameters({ principal: null, after: null }, true)}>Show all</Button>}>
          Only the rules that name <strong><Text value={principal} /></strong>. Those for <code>User:*</code> apply to every user, and those for a group or role to its members.
        </Notice>
      )}
      <Loaded query={query}>
        {({ acls, next }) => (
          <>
            <Rules label="Rules" rules={acls} empty={empty} actions={remove} />
            <Pager next={next} shown={acls.length} />
          </>
        )}
      </Loaded>
      {isAdding && <AddRules principal={principal} onDone={query.reload} onClose={() => setAdding(false)} />}
      {removing && <RemoveRule rule={removing} onDone={query.reload} onClose={() => setRemoving(undefined)} />}
    </Card>
  );
}
