/**
 * Simulated control store cluster: production Raft members on simulated disks and a simulated network, with
 * fault injection and invariant checks on their internal state.
 */
import { type ControlClient, openControlClient } from '#cluster/control/client/client.ts'
import type { MemberSpec } from '#cluster/control/client/requests.ts'
import type { Prng } from '#base/lib/prng.ts'
import { membersOf } from '#cluster/control/raft/membership.ts'
import { startControlMember } from '#cluster/control/server/control.ts'
import type { Member } from '#cluster/control/server/member/member.ts'
import { DRIFT, type MemberSettings } from '#cluster/control/server/settings.ts'
import { aborted } from '#base/lib/abort.ts'
import { createNetwork, type Network } from '#sim/net/network.ts'
import { createTransport } from '#sim/net/transport.ts'
import { checksum } from '#base/lib/crc32c.ts'
import { createSimDisk, type SimDisk } from '#sim/storage/disk.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { RaftChecker } from './raft-checker.ts'

const ELECTION_MS = 150
const IDS_MAX = 7
export const TIMEOUTS = { timeoutMs: 900, attemptMs: 120 }
const addressOf = (id: number): string => `127.0.0.1:${id}`

interface Machine {
  readonly process: SimProcess
  disk: SimDisk
  member: Member | undefined
  seenIndex: number
}

export class ControlCluster {
  readonly checker: RaftChecker
  readonly machines: Machine[] = []
  readonly network: Network
  readonly #world: World
  readonly #random: Prng
  readonly #settings: Omit<MemberSettings, 'id' | 'listen'>
  /** The store's content at each applied index, used to compare members. */
  readonly #states = new Map<number, string>()

  constructor(world: World, initialMembers: number, overrides: Partial<MemberSettings> = {}) {
    const random = world.random.child('control')
    this.#world = world
    this.#random = random
    this.network = createNetwork(world)
    this.checker = new RaftChecker(world)
    this.#settings = {
      initialMembers: Array.from({ length: initialMembers }, (_, i) => ({
        id: i + 1,
        address: addressOf(i + 1),
      })),
      secret: undefined,
      electionMs: ELECTION_MS,
      electionTicks: 5,
      heartbeatTicks: 2,
      sizeBytesMax: 1e6,
      snapshotAfterBytes: random.pick([300, 800, 4_000]),
      segmentBytesMax: random.pick([500, 4_000]),
      chunkBytes: random.pick([200, 1_000]),
      entryBytesMax: random.pick([1, 4_000]),
      sessionsMax: random.pick([3, 100, 100]),
      ...overrides,
    }
    for (let i = 0; i < initialMembers; i++) this.addMachine()
  }

  /** Starts a member process with the next free ID, and returns the spec that adds it as a voter. */
  addMachine(): MemberSpec {
    const id = this.machines.length + 1
    const process = new SimProcess(`control${id}`, this.#world, async (incarnation) => {
      const deps = {
        ...incarnation,
        checksum,
        disk: machine.disk.open(incarnation),
        transport: createTransport(incarnation, this.network),
        isShortOfMemory: () => false,
        // Occasionally batch several events into one turn.
        afterPoll: (work: () => void) =>
          void (incarnation.random.chance(0.2) ? incarnation.after(0.5, work) : Promise.resolve().then(work)),
      }
      const running = await startControlMember({ ...this.#settings, id, listen: addressOf(id) }, deps)
      machine.member = running.driver.member
      incarnation.onEnd(() => Object.assign(machine, { member: undefined, seenIndex: 0 }))
      await Promise.race([running.failed, aborted(incarnation.signal)])
      await running.close()
    })
    const machine: Machine = {
      process,
      disk: createSimDisk(this.#random.child(`disk ${id}`)),
      member: undefined,
      seenIndex: 0,
    }
    this.machines.push(machine)
    process.setClock(this.#random.pick([1, DRIFT]), this.#random.between(-1e6, 1e6))
    process.start()
    return { id, as: 'voter', address: addressOf(id) }
  }

  client(incarnation: Incarnation, overrides: Partial<typeof TIMEOUTS> = {}): ControlClient {
    const addresses = this.machines.map((_, i) => addressOf(i + 1))
    const call = { role: 'operator', name: incarnation.name, secret: undefined } as const
    return openControlClient(
      { ...TIMEOUTS, ...overrides, addresses, call },
      { ...incarnation, transport: createTransport(incarnation, this.network) },
    )
  }

  /**
   * Checks the Raft invariants, and that members have identical state at the same index. Call it after each
   * turn.
   */
  checkInvariants(): void {
    for (const machine of this.machines) {
      if (machine.member === undefined) continue
      const { raft, store, clock } = machine.member
      this.checker.check(raft, clock.nowMs())
      const { applied } = raft.log
      if (raft.isInstalling || applied === machine.seenIndex) continue
      machine.seenIndex = applied
      const rows = store.tables.map(({ rows }) =>
        Array.from(rows.values(), (row) => `${row.key} ${row.revision} ${row.lease} ${row.value}`).sort(),
      )
      const state = `${store.revision} ${store.addresses.size} ${raft.membership.voters} ${rows.join(';')}`
      if ((this.#states.get(applied) ?? state) !== state)
        this.#world.violate(
          'control',
          `${machine.process.name} has divergent state at index ${applied}: ${state}`,
        )
      this.#states.set(applied, state)
    }
  }

  leader(): Machine | undefined {
    return this.machines.find(({ member }) => member?.raft.role.kind === 'leader')
  }

  hasConverged(): boolean {
    const membership = this.leader()?.member?.raft.membership
    return (
      membership !== undefined &&
      membersOf(membership).every((id) => this.machines[id - 1]?.seenIndex === this.checker.commit)
    )
  }

  /** Injects one random fault, which heals by itself. */
  injectFault(): void {
    const random = this.#random
    const network = this.network
    const machine = (random.chance(0.5) ? this.leader() : undefined) ?? random.pick(this.machines)
    const { process, disk } = machine
    const temporary = (begin: () => unknown, end: () => unknown) => (): void => {
      begin()
      this.#world.scheduler.after(random.pick([10, 300, 900]) * random.unit(), undefined, end)
    }
    const powerLoss = (all: readonly Machine[]) =>
      temporary(
        () => all.forEach((one) => one.process.kill(`loses power and ${one.disk.crash()}`)),
        () => all.forEach((one) => one.process.start()),
      )
    const others = this.machines
      .filter((other) => other !== machine && random.chance(0.8))
      .map((other) => other.process.name)
    const duringNextWrite = (fault: () => void) => () =>
      disk.onNextWrite(() =>
        this.#world.scheduler.after(random.unit() * 3 * disk.faults.opMs.max, undefined, fault),
      )
    const faults = {
      kill: temporary(
        () => process.kill('is killed'),
        () => process.start(),
      ),
      stop: temporary(
        () => process.stop(),
        () => process.start(),
      ),
      pause: temporary(
        () => process.pause(),
        () => process.resume(),
      ),
      'power loss': duringNextWrite(powerLoss([machine])),
      blackout: duringNextWrite(powerLoss(this.machines)),
      partition: temporary(
        () => others.forEach((other) => network.cut(process.name, other)),
        () => others.forEach((other) => network.heal(process.name, other)),
      ),
      'lost connections': () => this.machines.forEach(() => network.resetOne(random.between(0, 999))),
      'slow network': temporary(
        () => network.setLatency({ min: 1, max: 70 }),
        () => network.setLatency({ min: 0.1, max: 1 }),
      ),
      'slow disk': temporary(
        () => (disk.faults.opMs = { min: 0.5, max: random.pick([60, 60, 2_000]) }),
        () => (disk.faults.opMs = { min: 0.01, max: 0.2 }),
      ),
      'failing disk': temporary(
        () => (disk.faults.failSync = disk.faults.failWrite = 0.2),
        () => (disk.faults.failSync = disk.faults.failWrite = 0),
      ),
    }
    const [name, fault] = random.pick(Object.entries(faults))
    this.#world.trace.line('fault', `${name} at ${process.name}`)
    fault()
  }

  /** Returns a random admin command: a leadership transfer, a snapshot or a membership change. */
  randomAdminCommand(): Parameters<ControlClient['admin']>[0] {
    const random = this.#random
    const id = random.between(1, this.machines.length)
    if (random.chance(0.3)) return random.chance(0.7) ? { kind: 'transfer', to: id } : { kind: 'snapshot' }
    const added = this.machines.length < IDS_MAX && random.chance(0.5) ? [this.addMachine()] : []
    const moved: MemberSpec = { id, as: random.pick(['removed', 'removed', 'learner', 'voter']) }
    return {
      kind: 'changeMembers',
      assignments: added.length > 0 && random.chance(0.4) ? added : [...added, moved],
    }
  }
}
