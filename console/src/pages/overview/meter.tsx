// A bar for a share. It decorates: the number stands beside it.
import "./meter.css";
import type { VNode } from "preact";

export function Meter({ share }: { share: number }): VNode {
  return (
    <svg class="meter" aria-hidden="true">
      <rect width={`${share > 0 ? Math.max(1, Math.min(100, share * 100)) : 0}%`} height="100%" rx="3" />
    </svg>
  );
}
