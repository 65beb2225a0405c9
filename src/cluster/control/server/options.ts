/** Options of a member of the control store, in `drover control serve` or embedded in a gateway. */
import { vhostOptions } from '#base/io/net/ports.ts'
import type { OptionTable } from '#base/lib/options.ts'

/**
 * Options of a member that is embedded in a gateway. It draws a random id, and finds the other members
 * through `--control`.
 */
export const embeddedMemberOptions = {
  controlDataPath: {
    flag: 'control-datadir',
    type: 'text',
    value: 'dir',
    group: 'Control store member',
    help: 'Data directory of the control store member. A gateway with this option embeds a member, and --control lists those gateways',
  },
  controlHost: {
    flag: 'control-host',
    type: 'text',
    default: '127.0.0.1',
    value: 'host',
    group: 'Control store member',
    help: "Listen address of the member's HTTP API",
  },
  controlPort: {
    flag: 'control-port',
    type: 'integer',
    min: 0,
    max: 65_535,
    value: 'port',
    group: 'Control store member',
    help: "Port of the member's HTTP API and /metrics; 0 picks a free port (default: disabled)",
  },
  controlTokenPath: {
    flag: 'control-token-file',
    type: 'text',
    value: 'file',
    group: 'Control store member',
    help: 'File with the bearer token of the HTTP API, without which the port serves only /metrics and health checks. Required on a non-loopback address, or if a secret is set',
  },
  ...vhostOptions,
} as const satisfies OptionTable

/**
 * Options of a standalone member, which runs in a process of its own. The operator chooses its id and initial
 * peers.
 */
export const memberOptions = {
  controlId: {
    flag: 'control-id',
    type: 'integer',
    min: 1,
    value: 'id',
    group: 'Control store member',
    help: 'Member ID in the control store. Never reuse an ID',
  },
  controlInitialCluster: {
    flag: 'control-initial-cluster',
    type: 'list',
    address: 'control-members',
    value: 'id=address,...',
    group: 'Control store member',
    help: 'Initial members, identical on each of them. Any other member waits for `drover control add`',
  },
  ...embeddedMemberOptions,
} as const satisfies OptionTable
