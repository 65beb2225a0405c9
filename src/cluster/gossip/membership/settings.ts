/**
 * Gossip settings: cluster-wide values in last-writer-wins registers. Any member may change one. They are not
 * persisted, and last as long as any member is running.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Setting } from '#cluster/gossip/codec/facts.ts'
import { VOTES_MIN } from './health.ts'

const SETTINGS = {
  /** The number of members that must report that they cannot reach a member, to mark it as failing. */
  votes: { defaultValue: '3', range: [VOTES_MIN, 16] },
  /** How long a member may be silent before it is forgotten. */
  'forget-seconds': { defaultValue: '900', range: [60, 604_800] },
  /**
   * Comma-separated names of members that other members do not connect to, as long as an alternative is
   * available.
   */
  avoid: { defaultValue: '', range: undefined },
} as const

type Name = keyof typeof SETTINGS

export class Settings {
  readonly #changed = new Map<string, Setting>()

  get(name: Name): string {
    return this.#changed.get(name)?.value ?? SETTINGS[name].defaultValue
  }

  /** Returns the current value of every setting, including the defaults. */
  values(): Readonly<Record<string, string>> {
    return Object.fromEntries(Object.keys(SETTINGS).map((name) => [name, this.get(name as Name)]))
  }

  /** Returns the latest change of each setting that has been changed. */
  changes(): Setting[] {
    return [...this.#changed.values()]
  }

  /**
   * Validates a change and stamps it so that it overrides all changes known here, regardless of clock skew.
   *
   * @throws Fault member/setting
   */
  draft(name: string, value: string, wallMs: number): Setting {
    const reason = validationError(name, value)
    if (reason !== undefined) throw new Fault('member/setting', reason)

    const stamp = Math.max(Math.floor(wallMs), (this.#changed.get(name)?.stamp ?? 0) + 1)
    return { name, value, stamp: Math.min(stamp, Number.MAX_SAFE_INTEGER) }
  }

  /**
   * Merges a change, and returns true if it is newer. Unknown or invalid settings, such as those of a later
   * release, are ignored.
   */
  merge(setting: Setting): boolean {
    const { name, value, stamp } = setting
    if (validationError(name, value) !== undefined) return false

    const before = this.#changed.get(name)
    if (before !== undefined) {
      // Break a tie between stamps by the greater value, so that all members choose the same change.
      const isNewer = stamp === before.stamp ? value > before.value : stamp > before.stamp
      if (!isNewer) return false
    }

    this.#changed.set(name, setting)
    return true
  }
}

/** Splits the value of the `avoid` setting into member names. */
export function parseNames(list: string): string[] {
  return list
    .split(',')
    .map((name) => name.trim())
    .filter((name) => name !== '')
}

/** Returns the reason why a setting is invalid, or undefined if it is valid. */
function validationError(name: string, value: string): string | undefined {
  if (!Object.hasOwn(SETTINGS, name))
    return `unknown setting "${name}": expected one of ${Object.keys(SETTINGS).join(', ')}`

  const { range } = SETTINGS[name as Name]
  if (range === undefined) return undefined

  const isInRange = /^\d+$/.test(value) && Number(value) >= range[0] && Number(value) <= range[1]
  if (isInRange) return undefined
  return `${name} must be an integer from ${range[0]} to ${range[1]}, got "${value}"`
}
