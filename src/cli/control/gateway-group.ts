/**
 * Configures a gateway's group from its options. Gateways that use the same control store (`--control`) and
 * group name share one served head.
 */
import { generateId } from '#cli/shared/member-id.ts'
import type { Runtime } from '#cli/shared/runtime.ts'
import type { ServicePort } from '#net/listen.ts'
import type { ListenOptions } from '#net/options.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionValues } from '#lib/options.ts'
import { type gatewayGroupOptions, LEASE_DURATION_MS } from '#gateway/group/options.ts'
import type { GroupConfig } from '#gateway/gateway.ts'
import type { ControlSettings } from './open.ts'
import { parseGroupName, controlOptionError } from './options.ts'

/**
 * Rejects the default address of a gateway whose control store is on other machines, as its group probably is.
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
 * Generates a gateway's default id. Its group recognises a restarted gateway by its id or its address. Without
 * `--listen` the address changes with each start, but the group is on one machine, where the HTTP address is unique.
 */
export function generateGatewayId(
  values: ListenOptions & Partial<ControlSettings> & { readonly host: string; readonly port: number },
): string {
  const { control, listen, host, port } = values
  return generateId(
    control !== undefined && listen === undefined && port !== 0 ? `${host}:${port}` : undefined,
  )
}

/**
 * Validates the group options and opens the control store, which closes with the runtime's scope.
 *
 * @returns undefined for a standalone gateway, which has no `--control`
 * @throws Fault options/*
 */
export async function openGroupConfig(
  values: OptionValues<typeof gatewayGroupOptions> & Partial<ControlSettings>,
  port: ServicePort,
  { log, scope, peers }: Runtime,
): Promise<GroupConfig | undefined> {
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
  return { settings, control }
}
