// Responses of the API's routes for records.
import type { Narrow, Schema, Sent } from "../../core/schema";

export type Side = "key" | "value";

export type PayloadPreview = Sent<"PayloadPreview">;
export type RecordPreview = Sent<"RecordPreview">;
export type ScanStep = Sent<"ScanStep">;
export type TailStep = Sent<"TailStep">;
export type StoredRecord = Narrow<Schema<"Record">, { headers: [string, string | null][]; headers_base64?: [string, string | null][] }>;
export type StoredRecords = Narrow<Schema<"Records">, { records: StoredRecord[] }>;
export type DecodedPayload = Sent<"DecodedPayload">;
export type FormattedPayload = Sent<"FormattedPayload">;
export type RecordDetails = Narrow<Sent<"RecordDetails", keyof StoredRecord>, { record: StoredRecord }>;
