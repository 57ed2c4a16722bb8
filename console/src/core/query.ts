// Loads data for a component, and keeps it fresh while the page is visible.
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { reachable, toError } from "./api";

export interface Query<T> {
  /** The last result for the present inputs. It stays while a refresh runs, or has failed. */
  data: T | undefined;
  /** Why the last attempt failed. */
  error: Error | undefined;
  reload: () => void;
}

export interface QueryOptions {
  /** The pause between a result and the next request. */
  everyMs?: number;
  /** Shows the result for the earlier inputs until the new one has come, as for a search. */
  keepPrevious?: boolean;
}

/** Runs `load` when `inputs` change, on `reload`, and when the broker is back. */
export function useQuery<T>(load: (signal: AbortSignal) => Promise<T>, inputs: unknown[], options: QueryOptions = {}): Query<T> {
  const key = useMemo(() => ({}), inputs);
  const [state, setState] = useState<{ key?: object; data?: T; error?: Error }>({});
  const [round, setRound] = useState(0);
  const reload = useRef(() => setRound((before) => before + 1)).current;

  useEffect(() => {
    const stop = new AbortController();
    const { signal } = stop;
    let timer: number | undefined;
    let isRunning = false;
    const run = async (): Promise<void> => {
      if (isRunning) return;
      clearTimeout(timer);
      isRunning = true;
      try {
        const data = await load(signal);
        if (!signal.aborted) setState({ key, data });
      } catch (thrown) {
        if (!signal.aborted) setState((before) => ({ key, data: before.key === key ? before.data : undefined, error: toError(thrown) }));
      }
      isRunning = false;
      if (options.everyMs && !signal.aborted) timer = setTimeout(runIfVisible, options.everyMs);
    };
    const runIfVisible = (): void => void (document.hidden || run());
    if (options.everyMs) document.addEventListener("visibilitychange", runIfVisible, { signal });
    const unsubscribe = reachable.subscribe((is) => void (is && run()));
    void run();
    return () => {
      stop.abort();
      clearTimeout(timer);
      unsubscribe();
    };
  }, [key, round, options.everyMs]);

  const isCurrent = state.key === key;
  return { data: isCurrent || options.keepPrevious ? state.data : undefined, error: isCurrent ? state.error : undefined, reload };
}
