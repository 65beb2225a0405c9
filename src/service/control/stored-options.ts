/**
 * Loads the options that a process takes from the control store at startup. The process caches them on disk
 * and starts from that cache while the store is down. After startup, only gateways depend on the store.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import * as v from 'valibot'
import { CONFIG, parseGenerations } from '#control/client/cluster-config.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Item } from '#control/control.ts'
import type { Logger } from '#io/logger.ts'
import { boundedString, integer } from '#lib/schema.ts'
import type { ControlSettings } from './open.ts'
import { controlOptionError } from '#options/roles/control.ts'

const RETRY_MS = 1_000
const CONFIG_SHAPE = v.array(
  v.strictObject({ key: boundedString(1, Infinity), value: boundedString(0, Infinity), revision: integer() }),
)

/**
 * Reads the cluster configuration from the control store, or from the local cache if the store is
 * unavailable.
 *
 * @param withoutCache what to do if there is no cache either. A first start must wait for the store, or a
 *   master could create a feed with the wrong settings
 * @param check throws if the configuration is invalid, in which case it is not cached
 * @throws Fault options/control, handshake/*, control/*
 */
export async function readConfig(
  settings: ControlSettings,
  {
    role,
    withoutCache,
    check,
  }: { role?: string; withoutCache: 'wait' | 'fail'; check(config: readonly Item[]): unknown },
  log: Logger,
): Promise<readonly Item[]> {
  const { CACHED_WAIT_MS, openControlCache, openControl } = await import('./open.ts')
  const cache = openControlCache<readonly Item[]>({ name: 'config', shape: CONFIG_SHAPE }, settings, log)
  const isUrgent = role === 'gateway' && cache.read() !== undefined
  const control = openControl(isUrgent ? { ...settings, controlTimeoutMs: CACHED_WAIT_MS } : settings, log)
  try {
    for (let attempt = 0; ; attempt++) {
      try {
        const { items } = await control.list(CONFIG)
        check(items) // an invalid entry must not overwrite a valid cache
        cache.write(items)
        return items
      } catch (error) {
        const cached = cache.read()
        if (faultCode(error) !== 'control/unavailable' || (cached === undefined && withoutCache === 'fail'))
          throw error
        const message = cached
          ? 'control store is unavailable; starting with cached settings'
          : 'control store is unavailable and no settings are cached; waiting'
        if (attempt === 0) log.warn(message, { error: messageOf(error) })
        if (cached !== undefined) return cached
        await sleep(RETRY_MS)
      }
    }
  } finally {
    control.close()
  }
}

/**
 * Returns the stored options of a process, keyed by flag: the feed and quorum of its generation.
 * A process that sets `--feed` itself belongs to the generation of that feed.
 *
 * @throws Fault options/control, control/invalid
 */
export function storedOptions(
  config: readonly Item[],
  own: { readonly feed?: unknown; readonly generation?: number | undefined },
): Record<string, string> {
  const { current, plans } = parseGenerations(config)
  const feedGeneration = [...plans].find(([, { feed }]) => feed === own.feed)?.[0]
  const number = own.generation ?? (own.feed === undefined ? current : feedGeneration)
  const plan = plans.get(number ?? 0)
  if (number !== undefined && plan === undefined)
    throw controlOptionError(`the control store has no valid generation ${number}`)
  if (own.feed !== undefined && number !== feedGeneration)
    throw controlOptionError(
      `--feed does not match the feed of generation ${number}: omit either --feed or --generation`,
    )
  return {
    ...(plan && { feed: plan.feed, generation: String(number) }),
    ...(plan?.agree !== undefined && { 'master-quorum': String(plan.agree) }),
  }
}

/**
 * Rejects the settings that an earlier release has stored for a role, unless the process has its own value. With the
 * default instead, a replica might prune the history that it was told to keep.
 *
 * @param unset the flags for which the process has no value of its own
 * @throws Fault options/control
 */
export function rejectStoredSettings(config: readonly Item[], role: string, unset: readonly string[]): void {
  const keys = unset.map((flag) => `${CONFIG}settings/${role.split(' ')[0]}/${flag}`)
  const key = config.find((item) => keys.includes(item.key))?.key
  if (key !== undefined)
    throw controlOptionError(
      `stored settings no longer apply: move ${key} to the cluster file, or run drover control delete ${key}`,
    )
}
