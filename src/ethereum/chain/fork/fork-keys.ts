/**
 * Finds the forks in a chain config, whether this release knows them or not. Chains write them at any depth,
 * and not always with geth's suffixes: Base has `config.base.azul`. Such a key gets the suffix of its unit, so that
 * the rest of Drover sees only paths that end in `Time` or `Block`.
 */
import { type JsonObject, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { FORK_KEY, type ScheduledFork } from './rules.ts'

/** Sections whose plain numbers are parameters. In any other section, every integer may be a fork. */
const PARAMETER_SECTIONS = new Set(['bor', 'optimism', 'clique', 'ethash', 'checkpoint'])
/**
 * Keys that never hold a fork, whatever their value: IDs, difficulties, tables by block number, Base's interval
 * between blocks, and the light client settings that older versions of geth wrote.
 */
const NO_FORK =
  /^(blobSchedule|blockTime|reportedSince|trustedCheckpoint(Oracle)?|\d+)$|I[dD]$|[dD]ifficulty$/
/**
 * The range of integers that are taken for timestamps, from the year 2001 to 2286. No chain is expected to
 * have a fork at such a block number.
 */
const TIMESTAMPS = { from: 1e9, to: 1e10 }
const DEPTH_MAX = 8

interface Found extends ScheduledFork {
  /** The path as the config spells it. */
  readonly path: string
}

/** Lists all forks in a config, known or not, by ascending block number or timestamp. */
export function forksIn(json: JsonObject): ScheduledFork[] {
  return find(json, [])
    .map(({ key, at }) => ({ key, at }))
    .sort((a, b) => a.at - b.at)
}

/** Returns whether a section of a config has at least one value, and all of its values are timestamps. */
export function hasOnlyTimestamps(section: JsonObject): boolean {
  const values = Object.values(section)
  const isTimestamp = (value: unknown): boolean =>
    typeof value === 'number' && value >= TIMESTAMPS.from && value < TIMESTAMPS.to
  return values.length > 0 && values.every(isTimestamp)
}

/** Returns the config with each fork under the key that `forksIn` gives it. */
export function withForkSuffixes(json: JsonObject): JsonObject {
  return find(json, [])
    .filter(({ key, path }) => key !== path)
    .reduce((rest, { key, path, at }) => withValue(withValue(rest, path, undefined), key, at), json)
}

/**
 * Returns a copy of the config with `value` at a dotted path.
 *
 * @throws Fault chain/malformed
 */
export function withValue(json: JsonObject, path: string, value: unknown): JsonObject {
  const [key = '', ...inner] = path.split('.')
  return {
    ...json,
    [key]: inner.length === 0 ? value : withValue(jsonObject(json[key] ?? {}, key), inner.join('.'), value),
  }
}

/** Finds the forks in one section of a config and in its subsections. `parents` is the section's path. */
function find(section: JsonObject, parents: readonly string[]): Found[] {
  return Object.entries(section).flatMap(([name, value]): Found[] => {
    if (value === null || value === undefined || Array.isArray(value) || NO_FORK.test(name)) return []
    if (typeof value === 'object')
      return parents.length < DEPTH_MAX ? find(value as JsonObject, [...parents, name]) : []

    const at = Number(value)
    if (!Number.isSafeInteger(at) || at < 0) return [] // some execution clients write 2^64 − 1 for never

    const path = [...parents, name].join('.')
    const key = FORK_KEY.test(path) ? path : path + suffixOf(name, value, parents[0])
    return FORK_KEY.test(key) ? [{ key, at, path }] : []
  })
}

/**
 * Returns the suffix, `Time` or `Block`, that a key lacks, or an empty string if the key holds no fork.
 *
 * A name that ends in a unit, such as `Height`, decides by itself. Otherwise a number in the range of
 * `TIMESTAMPS` is a time. A smaller number is a fork only inside a section that is not known to hold
 * parameters: 0 then counts as a time, and any other value as a block number.
 *
 * @param section the top-level section that contains the key, or undefined if the key itself is at the top
 * level
 */
function suffixOf(name: string, value: unknown, section: string | undefined): string {
  if (/(Timestamp|_time|_timestamp)$/.test(name)) return 'Time'
  if (/(Height|Transition|_block)$/.test(name)) return 'Block'

  // The name has no unit, so infer the unit from the value.
  if (typeof value !== 'number') return ''
  if (value >= TIMESTAMPS.from) return value < TIMESTAMPS.to ? 'Time' : ''
  if (section === undefined || PARAMETER_SECTIONS.has(section)) return ''
  return value === 0 ? 'Time' : 'Block'
}
