/**
 * Configures a gateway's group from its options. Gateways that use the same control store (`--control`) and
 * group name share one served head.
 */
import type { Runtime } from '#cli/shared/runtime.ts'
import { checkGossipAddress } from '#cli/gossip/join.ts'
import { requireSecretUnlessLocal } from '#net/listen.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionValues } from '#lib/options.ts'
import type { gatewayGroupOptions } from '#gateway/group/options.ts'
import type { GroupConfig } from '#gateway/gateway.ts'
import { hostOf } from '#gossip/membership/discovery.ts'
import type { GossipOptions } from '#gossip/options.ts'
import type { ControlSettings } from './open.ts'
import { parseGroupName, controlOptionError } from './options.ts'

/**
 * Validates the group options and opens the control store, which closes with the runtime's scope.
 *
 * @returns undefined for a standalone gateway, which has no `--control`
 * @throws Fault options/*, handshake/secret-required
 */
export async function openGroupConfig(
  values: OptionValues<typeof gatewayGroupOptions> & GossipOptions & Partial<ControlSettings>,
  { log, scope, secret }: Runtime,
): Promise<GroupConfig | undefined> {
  if (values.control === undefined) {
    if (values.groupListen !== undefined)
      throw controlOptionError(
        '--group-listen requires --control: gateways discover each other through the control store',
      )
    return undefined
  }
  const groupListen = values.groupListen ?? `${hostOf(values.gossipListen ?? '127.0.0.1:0')}:0`
  checkGossipAddress(groupListen, '--group-listen')
  const isStoreLocal = values.control
    .replace(/^etcds?:\/\/([^/]+).*/, '$1')
    .split(',')
    .every(isLocal)
  if (values.groupListen === undefined && isLocal(groupListen) && !isStoreLocal)
    throw controlOptionError(
      'gateways on other machines cannot reach this one: set --group-listen to HOST:PORT with an address of this machine, or to 127.0.0.1:0 if all gateways run here',
    )
  requireSecretUnlessLocal(groupListen, secret, 'group')
  const settings = { ...values, group: parseGroupName(values.group), groupListen }
  const { openControl } = await import('./open.ts')
  const control = openControl(values as ControlSettings, log)
  scope.defer(() => control.close())
  return { settings, control }
}
