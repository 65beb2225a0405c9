/** Mutants of the changes between the replicas' head and a node's. */
import type { Mutant, TestedMutant } from './mutants.ts'

type Row = readonly [name: string, file: string, find: string, replace: string]

const MACHINE = 'gateway/head/machine/follow-node'
const GROUP_TEST = 'sim/head-switch/follow-node.sim.test.ts'
const COORDINATOR = 'gateway/head/leases/coordinator'

function patchOf([name, file, find, replace]: Row) {
  return { name: `follow-node: ${name}`, file: `src/${file}.ts`, find, replace }
}

function inStalls(caughtBy: Mutant['caughtBy'], row: Row): Mutant {
  return { ...patchOf(row), caughtBy, scenario: 'stalls' }
}

function inTest(file: string, words: string, row: Row): TestedMutant {
  return { ...patchOf(row), test: [file, words] }
}

export const followNodeMutants: readonly (Mutant | TestedMutant)[] = [
  {
    ...patchOf([
      'a later position suffices after a node head',
      COORDINATOR,
      '? mayFollowNodeHead(served, proposed)',
      '? true',
    ]),
    caughtBy: ['P3'],
    scenario: 'head-switch-machines',
    seedsMin: 5_000,
  },
  inStalls(['live'], ['the head follows too late', MACHINE, 'blockTimes: 3,', 'blockTimes: 10,']),
  inTest(`src/${MACHINE}.test.ts`, 'a starting gateway serves nothing', [
    'a starting gateway trusts the end of the feed',
    MACHINE,
    'isAtEnd && isEnough',
    'isAtEnd && own',
  ]),
  inTest(GROUP_TEST, 'follows the node and returns', [
    'replicas never take over',
    MACHINE,
    'mayFollowNodeHead(served, own) &&',
    'false &&',
  ]),
  {
    ...inStalls(
      ['live'],
      [
        'a master without the feed serves nobody',
        'master/publish/join-from-checkpoint',
        'FEED_WAIT_MS = 2_000',
        'FEED_WAIT_MS = 200_000',
      ],
    ),
    firstSeed: 8,
  },
  inTest(GROUP_TEST, 'does not return to the end', [
    'the record does not say that the group follows',
    COORDINATOR,
    'isNodeHead(floor) !== isNodeHead(ledger.floor)',
    'false',
  ]),
  inTest(GROUP_TEST, 'load of all gateways', [
    "one gateway's load stands for all",
    'gateway/group/coordinator-term',
    'sum += load',
    'sum = load',
  ]),
  inTest(GROUP_TEST, 'gives way', [
    'a coordinator without a node keeps its term',
    'gateway/group/coordinator-term',
    '!this.#lacksNode',
    'true',
  ]),
]
