/**
 * A network of simulated hosts in zones, with faults between them.
 *
 * Every host is attached to one router, and so is the test's own process, which reaches each host at its address. No
 * fault affects the test's packets. Packets are lost silently: the sender gets no error of any kind, not even for an
 * address that no longer exists. To delay or throttle the traffic between zones, the router sends it through a loop:
 * a pair of devices that leads back to the router. The delay comes from VDE's wirefilter, as not every kernel has netem.
 */
import { type ChildProcess, spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, writeFileSync } from 'node:fs'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { waitFor } from '#test/support/wait.ts'
import { needs } from '#test/support/prerequisites.ts'
import { Host } from './host.ts'

export interface HostSpec {
  readonly zone?: string
  /**
   * Puts the host behind NAT, like `docker run -p`: it has a private address, and only these TCP ports of its public
   * address lead to it. The keys are the public ports.
   */
  readonly mappedPorts?: Readonly<Record<number, number>>
  /** Makes the host resolve its own name to 127.0.1.1, as Debian and Ubuntu do. */
  readonly ownName?: 'loopback'
}

/** Packets to drop between two hosts, which may be the same. */
export interface Drop {
  readonly from: string
  readonly to: string
  /** Only connections to these public ports of `to`. */
  readonly ports?: readonly number[]
  /** Only connections that were opened by a process of `from` with this group ID. */
  readonly gid?: number
  /** Only connections with this label. */
  readonly label?: string
  /** `out` drops what `from` sends, and `back` what it receives. Default: both. */
  readonly direction?: 'out' | 'back' | 'both'
  /** Default: 100. */
  readonly percent?: number
}

/** Both ends of a loop have this MAC address, so that they need no ARP. */
const LOOP_MAC = '02:00:00:00:00:01'
/** The routing tables that lead into the loops. */
const TABLES = { delay: 100, narrowa: 101, narrowb: 102 }
const OLD_ADDRESSES_TABLE = 99
const PRIVATE = { gateway: '172.17.0.1', host: '172.17.0.2' }
/**
 * A packet is dropped where it arrives, because TCP notices a drop in its own host's output path. The sender only
 * marks it, with this DSCP value.
 */
const DOOMED = 63
/** A connection's mark has its group ID plus one in these bits, and a bit for each label above them. */
const GID_BITS = 0xffff
const FIREWALL = `table ip faults {
  chain labels { type filter hook output priority -10; }
  chain out { type filter hook output priority 0; }
  chain back { type filter hook input priority 0; }
  chain doomed { type filter hook input priority -10; ip dscp ${DOOMED} drop; }
}`

/** Returns what this machine lacks for a network, or undefined. */
export function missingForNetwork(): string | undefined {
  if (process.platform !== 'linux') return 'network namespaces need Linux'
  const { skip } = needs('network-tools')
  if (skip !== undefined) return skip
  if (spawnSync('unshare', ['--net', '--mount', 'true']).status !== 0)
    return 'network namespaces need root, and in a container CAP_SYS_ADMIN and CAP_NET_ADMIN'
  return existsSync('/dev/net/tun') ? undefined : '/dev/net/tun does not exist'
}

export class HostNetwork {
  readonly #dir = mkdtempSync(join(tmpdir(), 'drover-hosts-'))
  readonly #specs: Readonly<Record<string, HostSpec>>
  readonly #namespaces = new Map<string, Host>()
  readonly #withDrops = new Set<string>()
  readonly #labels = new Map<string, number>()
  #subnet = ''
  /** .1 is the router and .2 the test. */
  #nextAddress = 11
  #delayLine: ChildProcess | undefined

  private constructor(specs: Readonly<Record<string, HostSpec>>) {
    this.#specs = specs
  }

  /** Creates the hosts, by name. A name has at most 12 characters. */
  static async open(specs: Readonly<Record<string, HostSpec>>): Promise<HostNetwork> {
    const network = new HostNetwork(specs)
    try {
      await network.#addRouter()
      for (const name of Object.keys(specs)) await network.#addHost(name)
      network.#writeHostsFiles()
      return network
    } catch (error) {
      await network[Symbol.asyncDispose]()
      throw error
    }
  }

  get hosts(): readonly Host[] {
    return Object.keys(this.#specs).map((name) => this.host(name))
  }

  /** The address at which the hosts reach the test's process. */
  get testAddress(): string {
    return `${this.#subnet}.2`
  }

  host(name: string): Host {
    const host = this.#namespaces.get(name)
    if (host === undefined) throw new Error(`there is no host ${name}`)
    return host
  }

  /** Drops packets until `heal`. */
  async drop(...drops: readonly Drop[]): Promise<void> {
    const byHost = [...Map.groupBy(drops, ({ from }) => from)]
    for (const [name] of byHost) this.#withDrops.add(name)
    await Promise.all(
      byHost.map(([name, own]) => this.host(name).shell(nft(own.flatMap((drop) => this.#rulesOf(drop))))),
    )
  }

  /** Labels each connection that is opened from now on, if its caller sends `bytes` (at most 16) at `offset` of a packet. */
  async label(name: string, offset: number, bytes: Buffer): Promise<void> {
    const bit = (GID_BITS + 1) << this.#labels.size
    this.#labels.set(name, bit)
    const match = `meta l4proto tcp ct direction original @ih,${8 * offset},${8 * bytes.length} 0x${bytes.toString('hex')}`
    const rule = nft([`add rule ip faults labels ${match} ct mark set ct mark or ${bit}`])
    await Promise.all(this.hosts.map((host) => host.shell(rule)))
  }

  /** Cuts a host off from all others. */
  isolate(name: string, more: Pick<Drop, 'direction' | 'percent'> = {}): Promise<void> {
    const others = Object.keys(this.#specs).filter((other) => other !== name)
    return this.drop(...others.map((to) => ({ from: name, to, ...more })))
  }

  /** Sets the round trip between any two zones until `heal`. */
  async delay(roundTripMs: number): Promise<void> {
    const router = this.host('router')
    const hub = join(router.dir, 'hub')
    const log = join(router.dir, 'delay.log')
    // Both programs exit at the end of their input, so they get a FIFO that they hold open themselves.
    if (!existsSync(hub)) {
      router.spawn(['sh', '-c', `exec vde_switch --hub --tap delaya --sock ${hub} <>input`], { log })
      await waitFor('the VDE hub', 30_000, () => existsSync(join(hub, 'ctl')) || undefined)
    }
    this.#delayLine?.kill('SIGKILL')
    const wirefilter = `exec wirefilter -v ${hub}:tap://delayb -d ${roundTripMs / 2} <>input`
    this.#delayLine = router.spawn(['sh', '-c', wirefilter], { log })
    await waitFor('wirefilter', 30_000, () => router.shell('ip link show delayb | grep -q LOWER_UP'))
    await this.#divert(TABLES.delay, (from, to) => from !== to)
  }

  /**
   * Limits the traffic into and out of a zone until `heal`, with a queue of 200 ms. This traffic is not delayed.
   *
   * @param rate in the notation of tc, such as `20mbit`
   */
  async throttle(zone: string, rate: string): Promise<void> {
    for (const device of ['narrowa', 'narrowb'])
      await this.host('router').shell(
        `tc qdisc replace dev ${device} root tbf rate ${rate} burst 16kb latency 200ms`,
      )
    await this.#divert(TABLES.narrowa, (from, to) => from === zone && to !== zone)
    await this.#divert(TABLES.narrowb, (from, to) => from !== zone && to === zone)
  }

  /**
   * Gives a host a new address. Its name follows at once, and packets from and to the old address vanish. Only the test
   * can still use the old address.
   */
  async readdress(name: string): Promise<void> {
    const old = this.host(name).address
    await this.host('router').shell(`
      ip route delete ${old}
      ip route add ${old} dev to-${name} table ${OLD_ADDRESSES_TABLE}
      ip rule add from ${old} blackhole priority 30000`)
    await this.#outer(name).shell(`ip address add ${old}/32 dev lo`)
    await this.#assignAddress(name)
    this.#writeHostsFiles()
  }

  /** Ends all drops, delays and limits. */
  async heal(): Promise<void> {
    const flush = nft(['flush chain ip faults out', 'flush chain ip faults back'])
    const hosts = [...this.#withDrops].map((name) => this.host(name))
    this.#withDrops.clear()
    const undivert = Object.values(TABLES).map((table) => `ip rule flush table ${table}`)
    await Promise.all([
      ...hosts.map((host) => host.shell(flush)),
      this.host('router').shell(undivert.join('\n')),
    ])
  }

  /** Kills the processes of all hosts, and removes the hosts with their directories. */
  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#namespaces.values()].map((host) => host.remove()))
  }

  async #addNamespace(name: string): Promise<Host> {
    const host = await Host.create(name, this.#dir)
    this.#namespaces.set(name, host)
    return host
  }

  async #addRouter(): Promise<void> {
    const router = await this.#addNamespace('router')
    const device = this.#claimSubnet(router)
    router.address = `${this.#subnet}.1`
    await router.shell(`
      echo 1 >/proc/sys/net/ipv4/ip_forward
      for conf in all default; do echo 0 >/proc/sys/net/ipv4/conf/$conf/rp_filter; done
      ip address add ${router.address}/32 dev lo
      ip link set test up
      ip route add ${this.testAddress} dev test
      ip route add blackhole ${this.#subnet}.0/24
      ip rule add iif test table ${OLD_ADDRESSES_TABLE} priority 20000
      ip rule add to ${this.testAddress} table main priority 20001
      mkfifo input
      ip tuntap add delaya mode tap
      ip tuntap add delayb mode tap
      ip link add narrowa type veth peer name narrowb
      for end in delaya delayb narrowa narrowb; do ip link set $end address ${LOOP_MAC} arp off up; done
      ip route add default dev delaya table ${TABLES.delay}
      ip route add default dev narrowa table ${TABLES.narrowa}
      ip route add default dev narrowb table ${TABLES.narrowb}`)
    const { status, stderr } = spawnSync('sh', [
      '-ec',
      `ip address add ${this.testAddress}/32 dev ${device}
       ip link set ${device} up
       ip route add ${this.#subnet}.0/24 via ${router.address} dev ${device} onlink`,
    ])
    if (status !== 0) throw new Error(`cannot connect the test to its network: ${stderr}`)
  }

  /** Chooses a free subnet. Creating the device that is named after it fails if another test has it. */
  #claimSubnet(router: Host): string {
    const own = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
    for (let n = 0; n < 256; n++) {
      const device = `drover${n}`
      this.#subnet = `10.77.${n}`
      if (own.some(({ address }) => address.startsWith(`${this.#subnet}.`))) continue
      const words = `link add ${device} type veth peer name test netns ${router.pid}`
      if (spawnSync('ip', words.split(' ')).status === 0) return device
    }
    throw new Error('cannot create a veth device for any subnet of 10.77.0.0/16')
  }

  async #addHost(name: string): Promise<void> {
    const host = await this.#addNamespace(name)
    const { mappedPorts } = this.#specs[name] as HostSpec
    const outer = mappedPorts === undefined ? host : await this.#addNat(host, mappedPorts)
    await this.host('router').shell(`ip link add to-${name} up type veth peer name eth0 netns ${outer.pid}`)
    await this.#assignAddress(name)
    // Strict tracking would disown packets that arrive late after a fault, and they would escape the next one.
    await host.shell(`${nft([FIREWALL])}\necho 1 >/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal`)
  }

  async #addNat(host: Host, ports: Readonly<Record<number, number>>): Promise<Host> {
    const nat = await this.#addNamespace(`${host.name}-nat`)
    const mappings = Object.entries(ports).map(
      ([outer, inner]) => `fib daddr type local tcp dport ${outer} dnat to ${PRIVATE.host}:${inner};`,
    )
    await nat.shell(`
      echo 1 >/proc/sys/net/ipv4/ip_forward
      ip link add docker0 up type veth peer name eth0 netns ${host.pid}
      ip address add ${PRIVATE.gateway}/16 dev docker0
      ${nft([
        `table ip nat {
          chain in { type nat hook prerouting priority -100; ${mappings.join(' ')} }
          chain out { type nat hook postrouting priority 100; ip saddr ${PRIVATE.host} masquerade; }
          chain doomed { type filter hook input priority 0; ip dscp ${DOOMED} drop; }
        }`,
      ])}`)
    await host.shell(`
      ip address add ${PRIVATE.host}/16 dev eth0
      ip link set eth0 up
      ip route add default via ${PRIVATE.gateway}`)
    return nat
  }

  async #assignAddress(name: string): Promise<void> {
    const host = this.host(name)
    const router = this.host('router')
    host.address = `${this.#subnet}.${this.#nextAddress++}`
    await this.#outer(name).shell(`
      ip -4 address flush dev eth0
      ip address add ${host.address}/32 dev eth0
      ip link set eth0 up
      ip route replace default via ${router.address} dev eth0 onlink`)
    await router.shell(`ip route add ${host.address} dev to-${name}`)
  }

  /** Returns the namespace that has a host's public address. */
  #outer(name: string): Host {
    return this.#namespaces.get(`${name}-nat`) ?? this.host(name)
  }

  #writeHostsFiles(): void {
    for (const own of this.hosts) {
      const lines = this.hosts.map(({ name, address }) => {
        const isLoopback = name === own.name && this.#specs[name]?.ownName === 'loopback'
        return `${(isLoopback ? '127.0.1.1' : address).padEnd(15)} ${name}\n`
      })
      // The file is mounted and in use, so it is overwritten in place, and always has the same length.
      writeFileSync(join(own.dir, 'hosts'), `127.0.0.1 localhost\n${lines.join('')}`, { flag: 'r+' })
    }
  }

  #rulesOf({ to, ports, gid, label, direction = 'both', percent = 100 }: Drop): string[] {
    const mark = (gid ?? 0) + 1
    const rule = (end: 's' | 'd'): string =>
      [
        `ip ${end}addr ${this.host(to).address}`,
        ports === undefined ? '' : `tcp ${end}port { ${ports.join(', ')} }`,
        gid === undefined ? '' : `ct mark and ${GID_BITS} == ${mark}`,
        label === undefined ? '' : `ct mark and ${this.#labels.get(label)} != 0`,
        percent === 100 ? '' : `numgen random mod 100 < ${percent}`,
      ].join(' ')
    const tag = `add rule ip faults out meta skgid ${gid} ct direction original ct mark set ct mark or ${mark}`
    return [
      ...(gid === undefined ? [] : [tag]),
      ...(direction === 'back' ? [] : [`add rule ip faults out ${rule('d')} ip dscp set ${DOOMED}`]),
      ...(direction === 'out' ? [] : [`add rule ip faults back ${rule('s')} drop`]),
    ]
  }

  /** Routes the packets between the chosen pairs of zones by another table. A later call takes precedence. */
  async #divert(table: number, isChosen: (from?: string, to?: string) => boolean): Promise<void> {
    const rules = this.hosts.flatMap((from) =>
      this.hosts
        .filter((to) => isChosen(this.#specs[from.name]?.zone, this.#specs[to.name]?.zone))
        .map((to) => `rule add iif to-${from.name} to ${to.address} table ${table}`),
    )
    await this.host('router').shell(`ip -batch - <<END\n${rules.join('\n')}\nEND`)
  }
}

/** Returns a shell command that applies nftables commands in one transaction. */
function nft(commands: readonly string[]): string {
  return `nft -f - <<END\n${commands.join('\n')}\nEND`
}
