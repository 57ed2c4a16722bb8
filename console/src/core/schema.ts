// The API's types. `console/build --check` generates openapi.d.ts from the broker's OpenAPI document.
import type { components } from "./openapi";

type Schemas = components["schemas"];

/** A schema exactly as the document has it. */
export type Schema<Name extends keyof Schemas> = Schemas[Name];

/**
 * A schema in a response. The document marks fields that are nullable or have a default as optional, but the broker sends most of them
 * always. So all fields are required here, at any depth, except those named in `Omitted`.
 */
export type Sent<Name extends keyof Schemas, Omitted extends string = never> = Filled<Schemas[Name], Omitted>;

type Filled<T, Omitted> = T extends (infer Element)[]
  ? Filled<Element, Omitted>[]
  : T extends object
    ? { [K in keyof T as Exclude<K, Omitted>]-?: Filled<T[K], Omitted> } & { [K in keyof T as Extract<K, Omitted>]: Filled<T[K], Omitted> }
    : T;

/** `T` with more precise types for some fields. A field that `T` lacks, or a type that is no subtype of the field's, is an error. */
export type Narrow<T, Fields extends { [K in keyof Fields]: K extends keyof T ? T[K] : never }> = Omit<T, keyof Fields> & Fields;
