/**
 * Parses the blob schedule of a chain config: the blob target, limit and fee parameters of each fork
 * (EIP-4844, EIP-7840, EIP-7892).
 */
import { Fault } from '#base/lib/fault.ts'
import { jsonBigint, jsonNumber, type JsonObject, withKeysOf } from '#ethereum/chain/codec/json-fields.ts'
import { activationOf } from '#ethereum/chain/fork/activation.ts'
import { type BlobParameters, type Fork, isActive, TIME_FORKS } from '#ethereum/chain/fork/rules.ts'

/** Keys of the blob-parameter forks (EIP-7892), by the fork that they follow. */
const BPO_AFTER: Partial<Record<Fork, readonly string[]>> = {
  osaka: ['bpo1Time', 'bpo2Time'],
  amsterdam: ['bpo3Time', 'bpo4Time', 'bpo5Time'],
}
export const BPO_FORKS = Object.values(BPO_AFTER).flat()

/** Keys of forks that may set blob parameters, oldest first. */
export const BLOB_FORKS = TIME_FORKS.filter((fork) => isActive({ fork }, 'cancun')).flatMap((fork) => [
  `${fork}Time`,
  ...(BPO_AFTER[fork] ?? []),
])

/**
 * Defaults from the EIPs of the forks (EIP-4844, EIP-7691). A blob-parameter fork has no default, because it
 * consists only of its values.
 */
const DEFAULTS: Record<string, BlobParameters> = {
  cancun: { target: 3, max: 6, baseFeeUpdateFraction: 3_338_477n },
  prague: { target: 6, max: 9, baseFeeUpdateFraction: 5_007_716n },
}

/**
 * Returns the blob parameters of each scheduled fork with its activation time, oldest first.
 *
 * @throws Fault chain/malformed
 */
export function parseBlobSchedule(
  config: JsonObject,
): { at: number; key: string; parameters: BlobParameters }[] {
  const schedule = blobScheduleIn(config)
  const parametersOf = (name: string): BlobParameters | undefined => {
    const given = schedule[name] ?? undefined
    if (given !== undefined) return blobParameters(given, name)
    return name === 'osaka' ? parametersOf('prague') : DEFAULTS[name]
  }

  return BLOB_FORKS.flatMap((key) => {
    const at = activationOf(config, key)
    if (at === undefined) return []

    const name = key.slice(0, -'Time'.length)
    const parameters = parametersOf(name)
    // From Amsterdam on, a named fork keeps the previous parameters unless the config sets new ones.
    if (parameters === undefined && !BPO_FORKS.includes(key)) return []
    if (parameters === undefined) {
      throw new Fault(
        'chain/malformed',
        `config.${key} is scheduled, but config.blobSchedule.${name} is missing`,
      )
    }
    return [{ at, key, parameters }]
  }).sort((a, b) => a.at - b.at)
}

/**
 * Returns `config.blobSchedule` with the names of its forks in lower case.
 *
 * @throws Fault chain/malformed
 */
export function blobScheduleIn(config: JsonObject): JsonObject {
  const names = BLOB_FORKS.map((key) => key.slice(0, -'Time'.length))
  return withKeysOf(names, config['blobSchedule'] ?? {}, 'config.blobSchedule')
}

/**
 * Parses and validates one entry of `config.blobSchedule`.
 *
 * @throws Fault chain/malformed
 */
export function blobParameters(value: unknown, fork: string): BlobParameters {
  const where = `config.blobSchedule.${fork}`
  const json = withKeysOf(['target', 'max', 'baseFeeUpdateFraction'], value, where)
  const parameters = {
    target: jsonNumber(json['target'], `${where}.target`),
    max: jsonNumber(json['max'], `${where}.max`),
    baseFeeUpdateFraction: jsonBigint(json['baseFeeUpdateFraction'], `${where}.baseFeeUpdateFraction`),
  }

  if (parameters.target > parameters.max || parameters.max === 0 || parameters.baseFeeUpdateFraction === 0n)
    throw new Fault(
      'chain/malformed',
      `${where} must have target ≤ max, and neither max nor fraction may be 0`,
    )
  return parameters
}
