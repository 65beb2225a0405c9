/** The members of a gateway: a fixed list of replicas and masters from its options, or those that gossip discovers. */
import { Fault, messageOf } from '#base/lib/fault.ts'
import { parseSocketAddress } from '#base/io/node/net/transport.ts'
import { createDirectory, type Directory } from '#cluster/link/directory.ts'
import type { GatewayOptions } from '#gateway/options.ts'

/**
 * Creates a gateway's directory, the live list of the addresses of its replicas and masters, from
 * `--replicas` and `--masters`.
 *
 * @param found the members discovered through gossip, used for any role that the options leave empty
 * @throws Fault options/members
 */
export function openDirectory(
  { replicas, masters }: Pick<GatewayOptions, 'replicas' | 'masters'>,
  found?: Directory,
): Directory {
  if (replicas.length === 0 && found === undefined)
    throw new Fault(
      'options/members',
      'a gateway needs at least one replica: discover them with --join, or list their link addresses in --replicas',
    )
  for (const address of [...replicas, ...masters]) checkLinkAddress(address, '--replicas and --masters')

  const members = { replica: [...new Set(replicas)], master: [...new Set(masters)] }
  const fixed = createDirectory(members)
  return {
    watch(role, changed) {
      const source = members[role].length > 0 ? fixed : (found ?? fixed)
      return source.watch(role, changed)
    },
  }
}

/**
 * Checks that `address` is a link address: `host:port` or `unix:PATH`.
 *
 * @param from the option that it came from, for the error message
 * @throws Fault options/members
 */
export function checkLinkAddress(address: string, from: string): void {
  if (/^https?:/.test(address))
    throw new Fault(
      'options/members',
      `${from}: ${address} is a URL; use the internal address (--listen) of the replica or master, as host:port or unix:PATH`,
    )

  try {
    parseSocketAddress(address)
  } catch (cause) {
    throw new Fault('options/members', `${from}: ${messageOf(cause)}`, {}, { cause })
  }
}
