/** Wires up a member of the control store that has a process of its own. */
import { runService } from '#service/runtime/lifecycle/service.ts'
import { isWildcard } from '#service/runtime/ports/addresses.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#service/runtime/ports/port.ts'
import { USUAL_PORTS } from '#cluster/net/options.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { controlLimits } from '#cluster/control/client/limits.ts'
import { createProcessMemory, hasAmpleMemory, keepHeapSmall } from '#base/io/node/memory/memory.ts'
import type { MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import { controlOptionError, parseMember, controlCommandOptions } from '#service/options/roles/control.ts'
import type { Invocation } from '#service/cluster-file/machine.ts'
import { connectToMembers, prepareMember } from './member.ts'
import { maintainMembership, planReplacement } from '#cluster/control/client/bootstrap.ts'
import { findReplacement } from '#cluster/control/server/disk/data-dir.ts'

/** Runs a member of the control store until the process is stopped. */
export async function runControlMember({ values }: Invocation<typeof controlCommandOptions>): Promise<void> {
  // Keeping the heap small costs a sixth of the CPU time under load, so do it only if memory is scarce.
  if (!hasAmpleMemory(createProcessMemory({ maxBytes: values.memoryMaxBytes }))) keepHeapSmall()

  const id = values.controlId
  if (id === undefined)
    throw controlOptionError('a control store member requires --control-id and --control-datadir')

  // This member's entry in `--control-initial-cluster` is the default of `--listen`, and of `--advertise` if
  // `--listen` is a wildcard.
  const initialMembers = parseInitialCluster(values.controlInitialCluster ?? [])
  const initialAddress = initialMembers.find((member) => member.id === id)?.address
  const listen = values.listen ?? initialAddress ?? `127.0.0.1:${USUAL_PORTS.control}`
  const advertise = values.advertise ?? (isWildcard(listen) ? initialAddress : undefined)
  const addressed = { ...values, listen, advertise }

  const { runtime, start } = prepareMember(values)
  const name = `control-${id}`
  const join = prepareJoin(addressed, runtime)
  const openPort = preparePort({ kind: 'control', name, services: ['control'] }, addressed, runtime)

  await runService(runtime, async () => {
    const port = await openPort()
    await serveReports(port, { name, role: 'control' }, runtime)

    // `address` is where the other members reach this one. Without `--advertise`, prefer its entry in
    // `--control-initial-cluster` to the address of the port.
    const candidate = {
      address: values.advertise === undefined ? (initialAddress ?? port.address) : port.address,
      listed: initialMembers.map(({ address }) => address),
    }
    const bootstrap = connectToMembers(name, port, runtime)
    const started = await start(port, {
      candidate,
      bootstrap,
      identify: async (disk) => ({ id: (await findReplacement(id, disk)) ?? id, initialMembers }),
    })

    // A member that has discarded damaged files runs under a new id, which must replace the old one in the store.
    if (started.id !== id)
      runtime.scope.spawn('replace the damaged member', (signal) =>
        maintainMembership(
          { ...candidate, id: started.id },
          { ...bootstrap, plan: planReplacement, onSettled() {} },
          signal,
        ),
      )

    await join(port, { name, role: 'control', link: port.address })
    return started
  })
}

/** Parses the `ID=HOST:PORT` entries of `--control-initial-cluster`. @throws Fault options/control */
function parseInitialCluster(entries: readonly string[]): MemberAddress[] {
  const initialMembers = entries.map(parseMember)
  const membersMax = controlLimits.controlMembersMax.value
  if (initialMembers.length > membersMax)
    throw controlOptionError(`--control-initial-cluster lists more than ${membersMax} members`)

  const ids = new Set(initialMembers.map(({ id }) => id))
  const addresses = new Set(initialMembers.map(({ address }) => address))
  if (ids.size < initialMembers.length || addresses.size < initialMembers.length)
    throw controlOptionError('--control-initial-cluster contains a duplicate ID or address')

  return initialMembers
}
