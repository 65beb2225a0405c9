/** Decides what remains of the cluster file when a flag or variable overrides one of its addresses or secrets. */
import type { Environment, FileOptions } from '#service/options/parse.ts'
import { isLocal } from '#base/io/net/transport.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { Machine } from './cluster-file.ts'
import { resolveHost } from './machine.ts'

/**
 * The flags whose values in the file apply only to the file's own `address`, such as the password for its
 * Kafka brokers. `isSame` reports whether a given address still refers to that one.
 */
const DEPENDENT_KEYS = [
  { address: 'snapshots', keys: /^keep$/, isSame: Object.is },
  // The TLS options are kept, because a password from a flag or a variable would otherwise be sent in the
  // clear.
  { address: 'feed', keys: /^kafka-(sasl|user|password)/, isSame: sharesServer },
  { address: 'control', keys: /^etcd-/, isSame: sharesServer },
]

/**
 * Returns the cluster file's options without those that must not be combined with the given flags and
 * environment variables.
 *
 * If an address is overridden, the options that belong to the file's address are dropped. For example, the
 * file's Kafka password is not sent to other brokers. A secret has two forms that exclude each other, such as
 * `--secret` and `--secret-file`. If one form is given, the file's value of the other is dropped.
 *
 * @param given returns the value of a flag or its variable
 * @param options the command's options
 */
export function withoutOverridden(
  file: FileOptions,
  given: (flag: string) => string | undefined,
  options: OptionTable = {},
): FileOptions {
  const overridden = DEPENDENT_KEYS.filter(({ address, isSame }) => {
    const text = given(address)
    const own = file[address]?.text
    return text !== undefined && own !== undefined && !isSame(text, own)
  })

  const isDropped = (flag: string): boolean => {
    const otherForm = flag.endsWith('-file') ? flag.replace(/-file$/, '') : `${flag}-file`
    return overridden.some(({ keys }) => keys.test(flag)) || given(otherForm) !== undefined
  }

  // `keep` is the number of snapshots to keep. Never drop it in favour of a lower default. The given
  // `--snapshots` may be another spelling of the file's location, and the command would then delete snapshots
  // that the file keeps.
  const keepsMore = Number(file['keep']?.text) > Number(options['keep']?.default ?? Infinity)
  return Object.fromEntries(
    Object.entries(file).filter(([flag]) => (flag === 'keep' && keepsMore) || !isDropped(flag)),
  )
}

/**
 * Returns the flag of a given address that belongs to another cluster than the file's, if there is one.
 * `--feed` and `--control` must have the file's path, and share a server with the file's address. `--join`
 * and `--master` must name one of the file's machines, or loopback.
 *
 * `--gateway` is not checked, because it may name a load balancer that the file does not know. That is safe,
 * because a gateway receives no credentials, and a command that acts on its response checks the cluster's
 * name in it.
 */
export async function findForeignAddress(
  given: Environment,
  file: FileOptions,
  machines: readonly Machine[],
): Promise<string | undefined> {
  for (const flag of ['feed', 'control']) {
    const text = given[flag]
    const own = file[flag]?.text ?? ''
    if (text && !(sharesServer(text, own) && pathOf(text) === pathOf(own))) return flag
  }

  for (const flag of ['join', 'master']) {
    const text = given[flag]
    if (text && machines.length > 0 && !(await isOnAny(machines, text.split(',')))) return flag
  }
  return undefined
}

/** Returns true if two addresses of a feed or a control store have a `HOST:PORT` in common. */
function sharesServer(a: string, b: string): boolean {
  const serversOf = (text: string): readonly string[] => text.match(/[^,/]+:\d+/g) ?? [text]
  return serversOf(a).some((server) => serversOf(b).includes(server))
}

/**
 * Returns the path of a Kafka or etcd address, which distinguishes the clusters that share those servers. The
 * default generation is left out.
 */
function pathOf(address: string): string | undefined {
  return /^\w+:\/\/[^/]*\/(.*?)(\?generation=1)?$/.exec(address)?.[1]
}

/** Returns true if one of the addresses is on loopback or on one of the machines. */
async function isOnAny(machines: readonly Machine[], addresses: readonly string[]): Promise<boolean> {
  const hosts = addresses.map(hostOf)
  const known = machines
    .flatMap((one) => [one, ...one.processes].flatMap(({ address }) => address ?? []))
    .map(hostOf)

  const isKnown = (host: string): boolean =>
    isLocal(`${host}:0`) || known.includes(host) || machines.some(({ name }) => name === host)
  if (hosts.some(isKnown)) return true

  // Compare IP addresses too, because the user and the file may have different names for one machine.
  const resolve = async (names: string[]) => (await Promise.all([...new Set(names)].map(resolveHost))).flat()
  const [resolved, own] = await Promise.all([resolve(hosts), resolve(known)])
  return resolved.some((host) => isKnown(host) || own.includes(host))
}

function hostOf(address: string): string {
  const [, ipv6, host] = /^(?:\w+:\/\/)?(?:\[(.*?)\]|([^:/]*))/.exec(address.trim().toLowerCase()) ?? []
  return ipv6 ?? (host || 'localhost')
}
