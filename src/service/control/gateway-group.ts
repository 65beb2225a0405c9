/**
 * Configures a gateway's group from its options. Gateways that use the same control store (`--control`) and
 * group name share one served head.
 */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { type HardStateFile, openHardState } from '#gateway/group/hard-state.ts'
import { LockHeldError, lockFile } from '#base/io/node/disk/directory-lock.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { generateId, resolveId } from '#service/runtime/datadir/member-id.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import type { ServicePort } from '#cluster/net/listen.ts'
import type { ListenOptions } from '#cluster/net/options.ts'
import { isLocal } from '#base/io/net/transport.ts'
import type { OptionValues } from '#base/lib/options.ts'
import { type gatewayGroupOptions, LEASE_DURATION_MS } from '#gateway/group/options.ts'
import type { GroupConfig } from '#gateway/deps.ts'
import type { ControlSettings } from './open.ts'
import { parseGroupName, controlOptionError } from '#service/options/roles/control.ts'
import { DurableHead } from '#gateway/head/durable-head.ts'

/**
 * Requires `--listen` if the control store is on other machines. The other gateways of the group are then
 * probably on other machines too, and could not reach the default address, which is on loopback.
 *
 * @throws Fault options/control
 */
export function checkGroupAddress({ control, listen }: ListenOptions & Partial<ControlSettings>): void {
  const members = control?.replace(/^etcds?:\/\/([^/]+).*/, '$1').split(',') ?? []
  if (listen === undefined && !members.every(isLocal))
    throw controlOptionError(
      'gateways on other machines cannot reach this one: set --listen to 0.0.0.0:8610, or to 127.0.0.1:0 if all gateways run here',
    )
}

/**
 * Generates a gateway's default id, such that its group can recognise it after a restart, by its id or its
 * address.
 *
 * Without `--listen`, the internal address changes with each start, so the id is derived from the HTTP
 * address. That is unique, because such a group runs on one machine. With `--listen`, the id is random and
 * kept on disk. A gateway without a group, or with port 0, gets a new id at each start.
 */
export async function generateGatewayId(
  values: ListenOptions & Partial<ControlSettings> & { readonly host: string; readonly port: number },
): Promise<string> {
  const { control, listen, host, port } = values
  if (control === undefined || listen?.endsWith(':0')) return generateId()
  if (listen === undefined) return generateId(port === 0 ? undefined : `${host}:${port}`)

  const dataPath = await directoryOf(`${hostname()}-${listen}`, values)
  // Fall back to a new id if the directory cannot be written. `openOwnHardState` logs that problem later.
  return resolveId('gateway', { id: undefined, dataPath }).catch(() => generateId())
}

/**
 * Validates the group options and opens the control store, which closes with the runtime's scope.
 *
 * @returns undefined for a standalone gateway, which has no `--control`
 * @throws Fault options/*
 */
export async function openGroupConfig(
  values: OptionValues<typeof gatewayGroupOptions> & Partial<ControlSettings> & { readonly id: string },
  port: ServicePort,
  runtime: Runtime,
): Promise<GroupConfig | undefined> {
  const { log, scope, peers } = runtime
  if (values.control === undefined) return undefined

  const settings = {
    ...values,
    group: parseGroupName(values.group),
    listen: port,
    leaseDurationMs: LEASE_DURATION_MS,
  }

  const { openControl } = await import('./open.ts')
  const control = openControl(values as ControlSettings, log, peers)
  scope.defer(() => control.close())

  const directory = await directoryOf(`${values.group}-${values.id}`, values)
  return { settings, control, hardState: await openOwnHardState(directory, values.control, runtime) }
}

/**
 * Opens the files in which a gateway keeps its served head across restarts. A standalone gateway gets a new
 * id at each start, so its directory is named after its HTTP address instead.
 *
 * @returns undefined if the directory cannot be written, or for a standalone gateway with `--port 0`
 */
export async function openDurableHead(
  values: Partial<ControlSettings> &
    Readonly<Record<'id' | 'group' | 'host', string>> & { readonly port: number },
  runtime: Runtime,
): Promise<DurableHead | undefined> {
  const { control, group, id, host, port } = values
  if (control === undefined && port === 0) return undefined

  // The suffix is part of the stored layout.
  const name = control === undefined ? `${host}-${port}-0` : `${group}-${id}`
  const directory = await directoryOf(name, values)
  try {
    return await DurableHead.open({ ...runtime, disk: createDisk(directory) })
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    runtime.log.recordJob?.('served-head', 'failed')
    runtime.log.warn('cannot keep the served head on disk: set --control-cache-dir to a writable directory', {
      error: error.message,
    })
    return undefined
  }
}

/** Returns the directory for the state of the gateway with this name, inside `--control-cache-dir`. */
async function directoryOf(name: string, values: Partial<ControlSettings>): Promise<string> {
  const { cacheDirectoryOf } = await import('./open.ts')
  return join(cacheDirectoryOf(values), 'gateways', encodeURIComponent(name))
}

/**
 * Opens the gateway's hard state. As in Raft, that is what it must remember across a restart: its term, its
 * commitments in the group's elections, and its peers. The directory is locked first, which proves that the
 * gateway's previous process has ended.
 *
 * @param store the address of the control store
 * @returns undefined if the directory is locked by another process, or cannot be used
 */
async function openOwnHardState(
  directory: string,
  store: string,
  runtime: Runtime,
): Promise<HardStateFile | undefined> {
  try {
    const disk = createDisk(directory)
    try {
      runtime.scope.defer(lockFile(join(directory, 'lock')))
    } catch (error) {
      if (error instanceof LockHeldError) throw error
      // Continue without the lock if its file cannot be created, for example on a full disk. `openHardState`
      // must still erase the saved state, which this run is about to make stale.
    }

    return await openHardState(store, { ...runtime, disk })
  } catch (error) {
    if (!(error instanceof Fault || error instanceof LockHeldError)) throw error
    runtime.log.warn(
      'cannot use --control-cache-dir; a restart of this gateway will need the control store',
      {
        error: messageOf(error),
      },
    )
    return undefined
  }
}
