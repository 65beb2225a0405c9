/**
 * Reads the feed positions of masters from their HTTP ports. A master regularly saves its view of the feed in
 * a *checkpoint* file, and after a restart reads only the later records. Whoever trims the feed must keep
 * those records.
 */
import { sendAdminRequest, describeAuthFailure } from '#service/runtime/ports/master-port.ts'
import { messageOf } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { MaintenanceStatus } from '#master/maintenance/maintenance.ts'
import { jsonOf, type TextResponse } from '#service/runtime/ports/http-request.ts'

/** The `--master` option. */
export const mastersOptions = {
  masters: {
    flag: 'master',
    type: 'list',
    address: 'master',
    value: 'url,...',
    help: 'HTTP addresses of all masters, to query their feed positions',
  },
} as const satisfies OptionTable

/** The feed position that a master needs to restart, or the reason why it could not be queried. */
export type MasterPosition =
  | {
      readonly kind: 'ok'
      readonly url: string
      readonly id: string
      /** The position after its checkpoint: the first record that it must read after a restart. */
      readonly needsFrom: number
      /** IDs of the masters that it has seen on the feed within about a day. */
      readonly seen: readonly string[]
      /**
       * The state of each master that it has seen, by ID: `serving`, or the reason why that master does not
       * serve.
       */
      readonly states: Readonly<Record<string, string>>
      /** The source of the state on which it executes blocks. */
      readonly source: MaintenanceStatus['source']
      /** Codes of its active conditions (base/telemetry/condition-table.ts). */
      readonly conditions: readonly ConditionCode[]
    }
  | { readonly kind: 'unavailable'; readonly url: string; readonly reason: string }

const TIMEOUT_MS = 5_000
/** Finds the position of a master's checkpoint in its metrics. */
const CHECKPOINT_METRIC = /^drover_master_checkpoint_position (\d+)$/m
/** The value of that metric if the master has no checkpoint. A checkpoint at the first record is treated the same way. */
const NO_CHECKPOINT = 0

/**
 * Queries the masters at `urls` for their feed positions, and returns them in the same order. A failed query
 * yields an `unavailable` entry instead of an error.
 */
export function fetchMasterPositions(
  urls: readonly string[],
  secret: string | undefined,
): Promise<readonly MasterPosition[]> {
  return Promise.all(urls.map((url) => fetchMasterPosition(url, secret)))
}

async function fetchMasterPosition(url: string, secret: string | undefined): Promise<MasterPosition> {
  const get = async (path: string): Promise<TextResponse> => {
    const response = await sendAdminRequest(new URL(path, url), { secret, timeoutMs: TIMEOUT_MS })
    if (response.status === 401) throw new Error(`the master ${describeAuthFailure(secret)}`)
    if (response.status !== 200) throw new Error(`HTTP ${response.status}`)
    return response
  }

  try {
    const { master, ready, source, masters, conditions } = jsonOf(
      await get('/maintenance'),
    ) as MaintenanceStatus
    if (!ready) throw new Error('still catching up with the feed')

    const [, position] = CHECKPOINT_METRIC.exec((await get('/metrics')).text) ?? []
    if (position === undefined) throw new Error('its metrics do not include a checkpoint position')

    const seen = masters.map((one) => one.master)
    const needsFrom = Number(position) === NO_CHECKPOINT ? 0 : Number(position) + 1
    const states = Object.fromEntries(masters.map((one) => [one.master, one.reason ?? 'serving']))
    return { kind: 'ok', url, id: master, needsFrom, seen, states, source, conditions }
  } catch (error) {
    return { kind: 'unavailable', url, reason: messageOf(error) } // unreachable, unauthorized, or not a master
  }
}

/**
 * Returns the IDs of masters that other masters have seen on the feed, but that did not report a position.
 */
export function findMissingMasters(masters: readonly MasterPosition[]): readonly string[] {
  const available = masters.filter((master) => master.kind === 'ok')
  const availableIds = new Set(available.map(({ id }) => id))
  return [...new Set(available.flatMap(({ seen }) => seen))].filter((id) => !availableIds.has(id))
}
