/**
 * Cuts: faults of the network between hosts, or between roles that share hosts with other roles. A callee is known by
 * its port, a caller by the group ID of its process, and a service by the preamble of the connection (docs/internals/handshake.md).
 */
import type { Layout, Role } from './layout.ts'
import type { Drop } from './network.ts'

/** A process, or without a role a whole host. */
export interface End {
  readonly host: string
  readonly role?: Role
}

export const SERVICES = ['gossip', 'head-switch', 'control'] as const

/** Drops packets of the connections that `from` opens to `to`. Between whole hosts, it affects all connections. */
export interface Cut extends Pick<Drop, 'direction' | 'percent'> {
  readonly from: End
  readonly to: End
  readonly service?: (typeof SERVICES)[number]
}

/** The group ID of each of Drover's processes, by the first word of its command. */
export const GIDS = { gateway: 61_001, replica: 61_002, master: 61_003, feed: 61_004 }

export function dropOf({ from, to, service, ...more }: Cut, layout: Layout): Drop {
  const isBuiltIn = layout.stack === 'built-in'
  // The built-in store's members are part of the gateways. Kafka, etcd and geth keep the group of root.
  const gids = { ...GIDS, client: 0, ...(isBuiltIn ? { control: GIDS.gateway } : { control: 0, feed: 0 }) }
  const label = isBuiltIn && to.role === 'control' ? 'control' : service
  return {
    from: from.host,
    to: to.host,
    ...(from.role && { gid: gids[from.role] }),
    ...(to.role && { ports: layout.ports[to.role] }),
    ...(label && { label }),
    ...more,
  }
}

export function describeEnd({ host, role }: End): string {
  return role === undefined ? host : `the ${role} on ${host}`
}
