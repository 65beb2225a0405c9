/**
 * `drover control members | add | remove | move-leader`: shows and changes the Raft membership of the
 * built-in control store.
 */
import { formatColumns } from '#service/options/format.ts'
import type { ControlClient } from '#cluster/control/client/client.ts'
import type { MemberSpec, Topology } from '#cluster/control/client/requests.ts'
import type { Control } from '#cluster/control/control.ts'
import { clientCommand, printLines } from './client-command.ts'
import { parseMember, parsePositiveInteger, controlOptionError } from '#service/options/roles/control.ts'

export const membersCommand = clientCommand({
  name: 'control members',
  description: "Prints the Raft term, the commit index, and each member's role and progress.",
  examples: ['drover control members --control 10.0.0.1:8670'],
  forms: [''],
  options: { json: { flag: 'json', type: 'switch', help: 'Print JSON' } },
  async run(control, _operands, { json }) {
    const topology = await requireBuiltIn(control).admin({ kind: 'members' })
    printLines(json ? [JSON.stringify(topology)] : formatTopology(topology))
  },
})

export const addCommand = clientCommand({
  name: 'control add',
  description: 'Start the new member first. It becomes a voter once it has caught up with the log.',
  examples: ['drover control add 4=10.0.0.4:8670', 'drover control add 4=10.0.0.4:8670 --replace 2'],
  forms: ['ID=HOST:PORT'],
  options: {
    isLearner: {
      flag: 'learner',
      type: 'switch',
      help: 'Add the member as a learner, which replicates the log and serves reads but does not vote',
    },
    replaced: {
      flag: 'replace',
      type: 'integer',
      min: 1,
      value: 'id',
      help: 'Remove this member in the same membership change',
    },
  },
  async run(control, [operand = ''], { isLearner, replaced }) {
    const assignments: MemberSpec[] = [{ ...parseMember(operand), as: isLearner ? 'learner' : 'voter' }]
    if (replaced !== undefined) assignments.push({ id: replaced, as: 'removed' })
    printLines(formatTopology(await requireBuiltIn(control).admin({ kind: 'changeMembers', assignments })))
  },
})

export const removeCommand = clientCommand({
  name: 'control remove',
  description: 'Stop the member afterwards. Its ID cannot be used again.',
  examples: ['drover control remove 2'],
  forms: ['ID'],
  async run(control, [id]) {
    const topology = await requireBuiltIn(control).admin({
      kind: 'changeMembers',
      assignments: [{ id: parsePositiveInteger(id), as: 'removed' }],
    })
    printLines(formatTopology(topology))
  },
})

export const moveLeaderCommand = clientCommand({
  name: 'control move-leader',
  description: 'The target must be a voter. A leader also transfers leadership when it receives SIGTERM.',
  examples: ['drover control move-leader 3'],
  forms: ['ID'],
  async run(control, [id]) {
    const { leader } = await requireBuiltIn(control).admin({ kind: 'transfer', to: parsePositiveInteger(id) })
    printLines([`member ${leader} is now the leader`])
  },
})

/** Narrows `control` to the built-in store, whose membership Drover manages. */
function requireBuiltIn(control: Control | ControlClient): ControlClient {
  if ('admin' in control) return control
  throw controlOptionError('Drover does not manage the members of an etcd cluster: use etcdctl')
}

function formatTopology({ term, commit, leader, members }: Topology): string[] {
  const rows = members.map(({ id, address, as, match, isResponsive }) => {
    const role = id === leader ? 'leader' : as
    const progress = match === undefined ? '' : `match index ${match}`
    return [String(id), address, role, isResponsive === false ? 'unresponsive' : progress]
  })
  return [`term ${term}, commit ${commit}${leader === 0 ? ', no leader' : ''}`, ...formatColumns(rows)]
}
