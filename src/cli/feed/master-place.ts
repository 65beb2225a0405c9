/**
 * Reads the feed positions of masters from their HTTP ports. Retention must keep the records that they need
 * after a restart.
 */
import { askMasterPort, secretRefused } from '#cli/shared/master-port.ts'
import { messageOf } from '#lib/fault.ts'
import type { OptionTable } from '#lib/options.ts'
import type { MaintenanceStatus } from '#master/maintenance/maintenance.ts'
import { jsonOf, type TextResponse } from '#cli/shared/http-request.ts'

/** `--master`. */
export const mastersOptions = {
  masters: {
    flag: 'master',
    type: 'list',
    address: 'master',
    value: 'url,...',
    help: 'HTTP addresses of all masters, to query their feed positions',
  },
} as const satisfies OptionTable

export type MasterPlace =
  | {
      readonly kind: 'kept'
      readonly url: string
      readonly id: string
      /** The position after its checkpoint: the first record that it must read after a restart. */
      readonly needsFrom: number
      /** Masters that it has seen on the feed. */
      readonly seen: readonly string[]
      /** Of each master that it has seen: `serving`, or why not. */
      readonly states: Readonly<Record<string, string>>
      /** The source of the state on which it executes blocks. */
      readonly source: MaintenanceStatus['source']
      /** Codes of the conditions that it is in (telemetry/condition-table.ts). */
      readonly conditions: readonly string[]
    }
  | { readonly kind: 'silent'; readonly url: string; readonly why: string }

const TIMEOUT_MS = 5_000
/** An importer's client: it begins at the first record each time, and keeps nothing. */
const NO_CLIENT = 'file'
/** The metric's value without a checkpoint. A checkpoint at the first record is treated the same way. */
const KEPT_NOTHING = 0

/** The place of each master, in the order of the addresses. */
export function fetchMasterPositions(
  urls: readonly string[],
  secret: string | undefined,
): Promise<readonly MasterPlace[]> {
  return Promise.all(urls.map((url) => fetchMasterPlace(url, secret)))
}

async function fetchMasterPlace(url: string, secret: string | undefined): Promise<MasterPlace> {
  const get = async (path: string): Promise<TextResponse> => {
    const response = await askMasterPort(new URL(path, url), { secret, timeoutMs: TIMEOUT_MS })
    if (response.status === 401) throw new Error(`it ${secretRefused(secret)}`)
    if (response.status !== 200) throw new Error(`HTTP ${response.status}`)
    return response
  }
  try {
    const { master, ready, source, masters, conditions } = jsonOf(
      await get('/maintenance'),
    ) as MaintenanceStatus
    if (!ready) throw new Error('it has not read the feed to its end yet')
    const [, position] = POSITION.exec((await get('/metrics')).text) ?? []
    if (position === undefined) throw new Error('its metrics have no checkpoint')
    const seen = masters.filter(({ client }) => client !== NO_CLIENT).map((one) => one.master)
    const needsFrom = Number(position) === KEPT_NOTHING ? 0 : Number(position) + 1
    const states = Object.fromEntries(masters.map((one) => [one.master, one.reason ?? 'serving']))
    return { kind: 'kept', url, id: master, needsFrom, seen, states, source, conditions }
  } catch (error) {
    return { kind: 'silent', url, why: messageOf(error) } // away, behind a secret, or no master
  }
}
const POSITION = /^drover_master_checkpoint_position (\d+)$/m

/** Masters that others have seen on the feed, but that did not answer themselves. */
export function unheardMasters(masters: readonly MasterPlace[]): readonly string[] {
  const answering = masters.filter((master) => master.kind === 'kept')
  const heard = new Set(answering.map(({ id }) => id))
  return [...new Set(answering.flatMap(({ seen }) => seen))].filter((id) => !heard.has(id))
}
