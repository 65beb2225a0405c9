/**
 * The options that a starting process takes from the control store. It keeps a copy on its disk, and starts from
 * that copy while the store is down. Of running processes only gateways need the store.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import * as v from 'valibot'
import { valuesUnder, CONFIG, parseGenerations, SETTINGS } from '#control/client/cluster-config.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Item } from '#control/control.ts'
import type { Logger } from '#io/logger.ts'
import type { OptionSpec, OptionTable } from '#lib/options.ts'
import { boundedString, integer } from '#lib/schema.ts'
import type { ControlSettings } from './open.ts'
import { wrong } from './options.ts'

const RETRY_MS = 1_000
const CONFIG_SHAPE = v.array(
  v.strictObject({ key: boundedString(1, Infinity), value: boundedString(0, Infinity), revision: integer() }),
)

export interface Role {
  readonly name: string
  readonly options: OptionTable
}

/** `feed serve` is `feed`. */
export const roleName = ({ name }: Role): string => name.replace(/ .*/, '')

/** Paths, addresses, secrets and switches stay with each machine. `--master-quorum` belongs to a generation. */
export function sharedOptions({ options }: Role): OptionSpec[] {
  return Object.values(options).filter(
    ({ type, flag }) =>
      !['text', 'list', 'switch'].includes(type) && !/^(master-quorum$|generation$|control-)/.test(flag),
  )
}

/**
 * @param withoutCopy a first start waits for the store, or a master could begin a feed with the wrong
 * settings
 * @throws Fault options/control, handshake/*, control/*
 */
export async function readConfig(
  settings: ControlSettings,
  { withoutCopy, check }: { withoutCopy: 'wait' | 'fail'; check(config: readonly Item[]): unknown },
  log: Logger,
): Promise<readonly Item[]> {
  const { cacheOf, openControl } = await import('./open.ts')
  const copy = cacheOf<readonly Item[]>({ name: 'config', shape: CONFIG_SHAPE }, settings, log)
  const control = openControl(settings, log)
  try {
    for (let attempt = 0; ; attempt++) {
      try {
        const { items } = await control.list(CONFIG)
        check(items) // a bad row must not replace a good copy
        copy.write(items)
        return items
      } catch (error) {
        const kept = copy.read()
        if (faultCode(error) !== 'control/unavailable' || (kept === undefined && withoutCopy === 'fail'))
          throw error
        const says = kept
          ? 'the control store is down: starting with its last known settings'
          : 'waiting for the control store'
        if (attempt === 0) log.warn(says, { error: messageOf(error) })
        if (kept !== undefined) return kept
        await sleep(RETRY_MS)
      }
    }
  } finally {
    control.close()
  }
}

/**
 * Flags and their values. A process with its own `--feed` belongs to the generation of that feed.
 * @throws Fault options/control, control/invalid
 */
export function storedOptions(
  role: Role,
  config: readonly Item[],
  own: { readonly feed?: unknown; readonly generation?: number | undefined },
): Record<string, string> {
  const { current, plans } = parseGenerations(config)
  const ofFeed = [...plans].find(([, { feed }]) => feed === own.feed)?.[0]
  const number = own.generation ?? (own.feed === undefined ? current : ofFeed)
  const plan = plans.get(number ?? 0)
  if (number !== undefined && plan === undefined)
    throw wrong(`the control store has no valid generation ${number}`)
  if (own.feed !== undefined && number !== ofFeed)
    throw wrong(`--feed is not the feed of the generation ${number}: leave one of the two out`)
  // A flag that this release does not know may be meant for the next one.
  const flags = sharedOptions(role).map(({ flag }) => flag)
  const settings = valuesUnder(`${SETTINGS}${roleName(role)}/`, config).filter(([flag]) =>
    flags.includes(flag),
  )
  return {
    ...Object.fromEntries(settings),
    ...(plan && { feed: plan.feed, generation: String(number) }),
    ...(plan?.agree !== undefined && { 'master-quorum': String(plan.agree) }),
  }
}
