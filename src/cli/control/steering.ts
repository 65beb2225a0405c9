/** `drover control members | add | remove | move-leader`. */
import { columns } from '#cli/shared/options/shown.ts'
import type { ControlClient } from '#control/client/client.ts'
import type { SeatWish, Topology } from '#control/client/requests.ts'
import type { Control } from '#control/control.ts'
import { clientCommand, say } from './client-command.ts'
import { memberIn, numberIn, wrong } from './options.ts'

export const steeringCommands = [
  clientCommand({
    name: 'control members',
    summary: 'shows the members of the control store',
    forms: [''],
    options: { json: { flag: 'json', type: 'switch', help: 'print them as one JSON object' } },
    async run(control, _operands, { json }) {
      const topology = await own(control).steer({ kind: 'members' })
      say(json ? [JSON.stringify(topology)] : linesOf(topology))
    },
  }),
  clientCommand({
    name: 'control add',
    summary: 'adds a running member, which votes once it has the log',
    forms: ['ID=HOST:PORT'],
    options: {
      isLearner: {
        flag: 'learner',
        type: 'switch',
        help: 'it gets the log and answers reads, but has no vote',
      },
      replaced: {
        flag: 'replace',
        type: 'integer',
        min: 1,
        value: 'ID',
        help: 'remove this member in the same step',
      },
    },
    async run(control, [word = ''], { isLearner, replaced }) {
      const seats: SeatWish[] = [{ ...memberIn(word), as: isLearner ? 'learner' : 'voter' }]
      if (replaced !== undefined) seats.push({ id: replaced, as: 'removed' })
      say(linesOf(await own(control).steer({ kind: 'seat', seats })))
    },
  }),
  clientCommand({
    name: 'control remove',
    summary: 'removes a member of the control store for good',
    forms: ['ID'],
    run: async (control, [id]) =>
      say(linesOf(await own(control).steer({ kind: 'seat', seats: [{ id: numberIn(id), as: 'removed' }] }))),
  }),
  clientCommand({
    name: 'control move-leader',
    summary: 'makes a voter the leader of the control store',
    forms: ['ID'],
    run: async (control, [id]) =>
      say([`the member ${(await own(control).steer({ kind: 'transfer', to: numberIn(id) })).leader} leads`]),
  }),
]

function own(control: Control | ControlClient): ControlClient {
  if ('steer' in control) return control
  throw wrong('Drover does not manage the members of an etcd cluster: use etcdctl')
}

function linesOf({ term, commit, leader, members }: Topology): string[] {
  const rows = members.map(({ id, address, as, match, answers }) => [
    String(id),
    address,
    id === leader ? 'leader' : as,
    answers === false ? 'silent' : match === undefined ? '' : `at ${match}`,
  ])
  return [`term ${term}, commit ${commit}${leader === 0 ? ', no leader' : ''}`, ...columns(rows)]
}
