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
  // A small heap costs a sixth of the CPU time under load, so use one only if memory is scarce.
  if (!hasAmpleMemory(createProcessMemory({ maxBytes: values.memoryMaxBytes }))) keepHeapSmall()
  const id = values.controlId
  if (id === undefined)
    throw controlOptionError('a control store member requires --control-id and --control-datadir')
  const initialMembers = parseInitialCluster(values.controlInitialCluster ?? [])
  const listed = initialMembers.find((member) => member.id === id)?.address
  const listen = values.listen ?? listed ?? `127.0.0.1:${USUAL_PORTS.control}`
  const addresses = { listen, advertise: values.advertise ?? (isWildcard(listen) ? listed : undefined) }
  const { runtime, start } = prepareMember(values)
  const name = `control-${id}`
  const join = prepareJoin({ ...values, ...addresses }, runtime)
  const openPort = preparePort(
    { kind: 'control', name, services: ['control'] },
    { ...values, ...addresses },
    runtime,
  )
  await runService(runtime, async () => {
    const port = await openPort()
    await serveReports(port, { name, role: 'control' }, runtime)
    const known = values.advertise === undefined ? listed : undefined
    const candidate = { address: known ?? port.address, listed: initialMembers.map(({ address }) => address) }
    const peers = connectToMembers(name, port, runtime)
    const started = await start(port, {
      ...candidate,
      peers,
      identify: async (disk) => ({ id: (await findReplacement(id, disk)) ?? id, initialMembers }),
    })
    if (started.id !== id)
      runtime.scope.spawn('replace the damaged member', (signal) =>
        maintainMembership(
          { ...candidate, id: started.id },
          { ...peers, plan: planReplacement, onSettled() {} },
          signal,
        ),
      )
    await join(port, { name, role: 'control', link: port.address })
    return started
  })
}

function parseInitialCluster(entries: readonly string[]): MemberAddress[] {
  const initialMembers = entries.map(parseMember)
  const membersMax = controlLimits.controlMembersMax.value
  if (initialMembers.length > membersMax)
    throw controlOptionError(`--control-initial-cluster lists more than ${membersMax} members`)
  if (new Set(initialMembers.flatMap(({ id, address }) => [id, address])).size < 2 * initialMembers.length)
    throw controlOptionError('--control-initial-cluster contains a duplicate ID or address')
  return initialMembers
}
