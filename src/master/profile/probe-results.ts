/** Reads the results of the probes of a dialect, which may have any form. */
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import type { ExecutionClient } from '#master/client/client.ts'

export type Client = Pick<ExecutionClient, 'request'>

/** Returns the result of a call, or undefined if the node refuses it. */
export async function resultOf(client: Client, method: string, ...params: unknown[]): Promise<unknown> {
  const outcome = await client.request(method, params)
  return 'result' in outcome ? outcome.result : undefined
}

export function objectOf(value: unknown): JsonObject | undefined {
  return isPlainObject(value) ? (value as JsonObject) : undefined
}

export function firstOf(list: unknown): unknown {
  return Array.isArray(list) ? list[0] : undefined
}
