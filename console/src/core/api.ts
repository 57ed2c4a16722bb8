// Calls of the broker's public HTTP API. Paths are relative to the page, so they work below any prefix.
import { type Int, parse, stringify } from "./json";
import { Store } from "./store";

const TIMEOUT_MS = 30_000;

/** False from a request that did not reach a running broker until the next one that does. */
export const reachable = new Store(true);
/** Counts responses with status 401. */
export const unauthorized = new Store(0);

/** A response that is no success. Status 0: there was none. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
    /** The response's JSON, if it had any. */
    readonly body?: unknown,
  ) {
    super(message);
  }
}

export type Parameters = Record<string, string | Int | boolean | null | undefined>;

export interface Options {
  /** Null and undefined are left out. */
  query?: Parameters;
  /** Sent as JSON. */
  body?: unknown;
  /** JSON text that is sent as it is. */
  rawBody?: string;
  signal?: AbortSignal;
  /** Null: no limit. */
  timeoutMs?: number | null;
}

/** A path in which each value is one segment: path`api/v1/topics/${name}`. */
export function path(parts: TemplateStringsArray, ...values: (string | Int)[]): string {
  const segment = (value: string | Int): string => {
    // A browser would resolve these, even if they are escaped, and so call another route.
    if (value === "" || value === "." || value === "..") {
      throw new ApiError(400, `A URL can't name "${value}". Use the command line for it.`);
    }
    return encodeURIComponent(String(value));
  };
  return String.raw({ raw: parts }, ...values.map(segment));
}

export function queryText(parameters: Parameters = {}): string {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => (value == null ? [] : [[name, String(value)]]));
  return pairs.length ? `?${new URLSearchParams(pairs).toString()}` : "";
}

function gone(): ApiError {
  reachable.set(false);
  return new ApiError(0, "The broker does not respond.");
}

/** A successful response whose body is still to be read. */
export async function send(method: string, target: string, options: Options = {}): Promise<Response> {
  const { query, body, rawBody, signal, timeoutMs = TIMEOUT_MS } = options;
  const text = rawBody ?? (body === undefined ? undefined : stringify(body));
  // With X-Requested-With the broker sends no challenge, for which the browser would show a login dialog of its own.
  const headers = { Accept: "application/json", "X-Requested-With": "klamm-console", ...(text && { "Content-Type": "application/json" }) };
  const signals = [signal, timeoutMs === null ? undefined : AbortSignal.timeout(timeoutMs)].filter((each) => each !== undefined);
  let response: Response;
  try {
    response = await fetch(target + queryText(query), { method, headers, body: text, signal: AbortSignal.any(signals), cache: "no-store" });
  } catch (error) {
    throw signal?.aborted ? error : gone();
  }
  if (response.ok) {
    reachable.set(true);
    return response;
  }
  const problem = await response.text().then(parse).catch(() => undefined);
  const { error, message } = (problem ?? {}) as { error?: string; message?: string };
  // A proxy without its broker, or a broker that starts.
  if (problem === undefined && [502, 503, 504].includes(response.status)) throw gone();
  reachable.set(true);
  if (response.status === 401) unauthorized.set(unauthorized.value + 1);
  throw new ApiError(response.status, error ?? message ?? `The broker responded with status ${response.status}.`, problem);
}

/** The JSON of a successful response; undefined if it has no body. */
export async function call<T = undefined>(method: string, target: string, options: Options = {}): Promise<T> {
  const response = await send(method, target, options);
  const text = await response.text().catch((error: unknown) => {
    throw options.signal?.aborted ? error : gone();
  });
  return (text ? parse(text) : undefined) as T;
}

export function get<T>(target: string, query?: Parameters, signal?: AbortSignal): Promise<T> {
  return call<T>("GET", target, { query, signal });
}

export function toError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}
