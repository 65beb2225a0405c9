/** Reads when a fork activates from a chain config. */
import { jsonNumber, type JsonObject } from '#ethereum/chain/codec/json-fields.ts'

/**
 * Returns the activation block number or timestamp under `key`, or undefined if the fork is not scheduled. No
 * chain reaches a value beyond 2^53, and some configs write 2^64 − 1 for never.
 *
 * @throws Fault chain/malformed
 */
export function activationOf(config: JsonObject, key: string): number | undefined {
  const at = config[key] ?? undefined
  if (at === undefined || Number(at) > Number.MAX_SAFE_INTEGER) return undefined
  return jsonNumber(at, `config.${key}`)
}
