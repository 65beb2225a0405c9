/** Soft settings: any member may change one, and the last change wins. They last as long as any member runs. */
import { Fault } from '#lib/fault.ts'
import type { Setting } from '#gossip/codec/facts.ts'
import { VOTES_MIN } from './health.ts'

const SETTINGS = {
  /** Distinct reporters that make a member fail. */
  votes: { usual: '3', range: [VOTES_MIN, 16] },
  /** The silence after which a member is forgotten. */
  'forget-seconds': { usual: '900', range: [60, 604_800] },
  /** Comma-separated names of members that the directory leaves out. */
  avoid: { usual: '', range: undefined },
} as const

type Name = keyof typeof SETTINGS

export class Settings {
  readonly #changed = new Map<string, Setting>()

  get(name: Name): string {
    return this.#changed.get(name)?.value ?? SETTINGS[name].usual
  }

  values(): Readonly<Record<string, string>> {
    return Object.fromEntries(Object.keys(SETTINGS).map((name) => [name, this.get(name as Name)]))
  }

  changes(): Setting[] {
    return [...this.#changed.values()]
  }

  /** A change that wins over all that are known here, whatever their clocks said. @throws Fault member/setting */
  draft(name: string, value: string, wallMs: number): Setting {
    const why = whyWrong(name, value)
    if (why !== undefined) throw new Fault('member/setting', why)
    const stamp = Math.max(Math.floor(wallMs), (this.#changed.get(name)?.stamp ?? 0) + 1)
    return { name, value, stamp: Math.min(stamp, Number.MAX_SAFE_INTEGER) }
  }

  /** True if it is news. A setting of a later release is passed over. */
  merge(setting: Setting): boolean {
    const { name, value, stamp } = setting
    const before = this.#changed.get(name)
    if (whyWrong(name, value) !== undefined) return false
    if (before !== undefined && (stamp === before.stamp ? value <= before.value : stamp < before.stamp))
      return false
    this.#changed.set(name, setting)
    return true
  }
}

/** The names in a value of `avoid`. */
export function namesIn(list: string): string[] {
  return list.split(',').flatMap((name) => name.trim() || [])
}

function whyWrong(name: string, value: string): string | undefined {
  if (!Object.hasOwn(SETTINGS, name))
    return `there is no setting "${name}", only ${Object.keys(SETTINGS).join(', ')}`
  const { range } = SETTINGS[name as Name]
  if (range === undefined || (/^\d+$/.test(value) && Number(value) >= range[0] && Number(value) <= range[1]))
    return undefined
  return `${name} is a whole number from ${range[0]} to ${range[1]}, not "${value}"`
}
