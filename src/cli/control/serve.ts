/** `drover control serve`: runs a standalone member of the control store. */
import { defineCommand } from '#cli/command.ts'
import { runService } from '#runtime/service.ts'
import { logOptions } from '#runtime/logging.ts'
import { isWildcard } from '#runtime/addresses.ts'
import { serveReports } from '#service/reports.ts'
import { preparePort } from '#runtime/port.ts'
import { listenOptions, USUAL_PORTS } from '#net/options.ts'
import { prepareJoin } from '#service/gossip/join.ts'
import { secretOptions } from '#runtime/secret.ts'
import { tlsOptions } from '#runtime/tls.ts'
import { controlLimits } from '#control/client/limits.ts'
import { httpLimits } from '#io/node/http/limits.ts'
import { createProcessMemory, hasAmpleMemory, keepHeapSmall } from '#io/node/memory/memory.ts'
import { memoryLimits, memoryOptions } from '#io/memory-guard.ts'
import { controlMemberLimits } from '#control/server/limits.ts'
import { memberOptions } from '#control/server/options.ts'
import { gossipLimits } from '#gossip/limits.ts'
import { gossipOptions } from '#gossip/options.ts'
import type { MemberAddress } from '#control/codec/raft-messages.ts'
import { controlOptionError, parseMember } from '#options/roles/control.ts'

export const runtimeOptions = { ...secretOptions, ...tlsOptions, ...logOptions }

export const controlServeCommand = defineCommand({
  name: 'control serve',
  description:
    'The control store replicates settings, generations and API keys with Raft. Three members tolerate the loss of one (docs/operations/control-store.md).',
  examples: [
    'drover control serve --control-id 1 --control-datadir ./c1 \\\n    --control-initial-cluster 1=a:8670,2=b:8670,3=c:8670',
  ],
  featured: [
    'control-id',
    'control-datadir',
    'control-initial-cluster',
    'listen',
    'advertise',
    'control-host',
    'control-port',
    'control-token-file',
    'join',
    'secret-file',
  ],
  options: {
    ...memberOptions,
    ...listenOptions("this member's address in --control-initial-cluster, or 127.0.0.1:8670"),
    ...gossipOptions,
    ...memoryOptions,
    ...runtimeOptions,
  },
  limits: {
    ...controlLimits,
    ...controlMemberLimits,
    ...gossipLimits,
    ...memoryLimits,
    ...httpLimits,
    connectionsMax: { ...httpLimits.connectionsMax, value: controlMemberLimits.controlConnectionsMax.value },
  },
  async run({ values }) {
    // A small heap costs a sixth of the CPU time under load, so use one only if memory is scarce.
    if (!hasAmpleMemory(createProcessMemory({ maxBytes: values.memoryMaxBytes }))) keepHeapSmall()
    // Imported lazily, so that processes without a control store do not load its code.
    const { prepareMember } = await import('#service/control/member.ts')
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
      const started = await start(port, async () => ({ id, initialMembers }))
      await join(port, { name, role: 'control', link: port.address })
      return started
    })
  },
})

function parseInitialCluster(entries: readonly string[]): MemberAddress[] {
  const initialMembers = entries.map(parseMember)
  const membersMax = controlLimits.controlMembersMax.value
  if (initialMembers.length > membersMax)
    throw controlOptionError(`--control-initial-cluster lists more than ${membersMax} members`)
  if (new Set(initialMembers.flatMap(({ id, address }) => [id, address])).size < 2 * initialMembers.length)
    throw controlOptionError('--control-initial-cluster contains a duplicate ID or address')
  return initialMembers
}
