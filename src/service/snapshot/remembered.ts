/**
 * Remembers in the repository how much its jobs were told to keep. Deleted snapshots and trimmed records are gone for
 * good, so an absent option never keeps less than the recorded value.
 */
import type { Logger } from '#base/io/logger.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { isGiven, type Origin } from '#service/options/parse.ts'

/** Each value has its own object, because different jobs write them. */
const OBJECTS = {
  snapshots: { name: 'trials/keep', option: '--keep' },
  snapshotsWithRecords: { name: 'trials/keep-records', option: '--keep' },
  recordAgeMs: { name: 'trials/retention-time', option: '--retention-time' },
  wholeFeed: { name: 'trials/keep-feed', option: '--trim' },
} as const

interface Deps {
  readonly storage: ObjectStore
  readonly log: Logger
}

/** Where the options of a job came from. */
export interface Origins<Name extends string> {
  readonly origins: Readonly<Record<Name, Origin>>
}

/**
 * Records a given value, and logs it if it keeps less. Returns that value, or else the greater of the recorded one and
 * the default.
 *
 * @throws Fault snapshot/damaged, or the storage's fault
 */
export async function remembered(
  what: keyof typeof OBJECTS,
  { value, origin }: { readonly value: number; readonly origin: Origin },
  { storage, log }: Deps,
): Promise<number> {
  const { name, option } = OBJECTS[what]
  const bytes = await storage.get(name)
  const recorded = bytes && Number(/^(\d+)\n$/.exec(fromUtf8(bytes))?.[1])

  if (!isGiven(origin)) {
    if (!Number.isNaN(recorded)) return Math.max(recorded ?? 0, value)
    throw new Fault(
      'snapshot/damaged',
      `${name} in ${storage.address} is damaged: set ${option} to replace it`,
    )
  }

  if (recorded !== undefined && value < recorded)
    log.warn('keeping less than before: what lies outside is deleted', { option, from: recorded, to: value })
  if (value !== recorded) await storage.put(name, utf8(`${value}\n`))
  return value
}

/**
 * Like `remembered`, for `--trim`. A cluster that turns it off runs no `retain`, so `snapshot create` records it too.
 *
 * @returns whether the feed may be trimmed
 */
export async function rememberedTrim(
  { trim, origins }: { readonly trim: boolean } & Origins<'trim'>,
  deps: Deps,
): Promise<boolean> {
  return (await remembered('wholeFeed', { value: trim ? 0 : 1, origin: origins.trim }, deps)) === 0
}
