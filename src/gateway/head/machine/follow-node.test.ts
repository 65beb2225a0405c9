import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type DecidedHead, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import { chainAt } from '#gateway/testing/client-chain.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { FollowNode, type FollowPolicy, type Node } from './follow-node.ts'

/** What stays the same for a while. Each field keeps its value until a later phase changes it. */
interface Phase {
  readonly nodes?: readonly Omit<Node, 'isAvailable'>[]
  /** The replicas' head. */
  readonly own?: DecidedHead | undefined
  readonly areDown?: boolean
  readonly areNodesAway?: boolean
  readonly isDisputed?: boolean
  readonly isComplete?: boolean
  readonly load?: number
  readonly forMs: number
  /** The served head afterwards: its source and its block, with a prime on branch 1. */
  readonly serves: string
}

function run(phases: readonly Phase[], policy: FollowPolicy = 'auto', start: 'cold' | 'warm' = 'warm') {
  const follow = new FollowNode(policy)
  let served = start === 'warm' ? headAt(5) : undefined
  let nowMs = 0
  let now: Partial<Phase> = { own: served }
  for (const [i, phase] of phases.entries()) {
    now = { ...now, ...phase }
    const { nodes = [], own, areDown, isDisputed = false, isComplete = true, load = 0 } = now
    const hold = ({ head }: DecidedHead) => !areDown && head.hash === own?.head.hash
    const replicas = { head: own, hold, isDisputed, load }
    for (const untilMs = nowMs + phase.forMs; nowMs < untilMs; nowMs += 100) {
      const read = { position: 5, number: 105 }
      follow.observe(
        {
          nodes: nodes.map((node) => ({ ...node, isAvailable: !now.areNodesAway })),
          isComplete,
          read,
          nowMs,
        },
        served,
      )
      served = served ? follow.next(served, replicas) : follow.first(undefined, replicas, true)
    }
    const name =
      served &&
      `${isNodeHead(served) ? 'node' : 'feed'} ${served.head.number}${served.head.hash.endsWith('1') ? "'" : ''}`
    assert.equal(name ?? 'nothing', phase.serves, `phase ${i + 1}`)
  }
  return served
}

const B = { clientId: 'b' }
const LONG = 60_000
const FOLLOWING: Phase = { nodes: [chainAt(110)], forMs: 5_100, serves: 'node 110' }
const DISPROVED = { isDisproved: true, provenNumber: 105 } as const

const CASES: Readonly<Record<string, readonly Phase[]>> = {
  'a quiet chain and a node that is behind leave the head alone': [
    { nodes: [chainAt(105), chainAt(101, B)], areDown: true, forMs: LONG, serves: 'feed 105' },
  ],
  'only a dev node is followed when it reverts, however far': [
    { nodes: [chainAt(200)], forMs: 6_000, serves: 'node 200' },
    { nodes: [chainAt(107, { fork: 107 })], forMs: LONG, serves: 'node 200' },
    { nodes: [{ ...chainAt(107, { fork: 107 }), mayRevert: true }], forMs: 2_100, serves: "node 107'" },
    { forMs: 100, serves: "node 107'" },
    { nodes: [{ ...chainAt(106), mayRevert: true }], forMs: 2_100, serves: 'node 106' },
    { own: headAt(9, block(106)), forMs: 100, serves: 'feed 106' },
  ],
  'replicas that advance too slowly are left too': [
    { nodes: [chainAt(120)], forMs: 3_000, serves: 'feed 105' },
    { own: headAt(6), forMs: 2_100, serves: 'node 120' },
  ],
  'a load above half the cap holds the head only while replicas have it': [
    { nodes: [chainAt(110)], load: 17, forMs: LONG, serves: 'feed 105' },
    { areDown: true, forMs: 100, serves: 'node 110' },
  ],
  'a held head follows once the load fits, and goes on if it rises again': [
    { nodes: [chainAt(110)], load: 17, forMs: LONG, serves: 'feed 105' },
    { load: 16, forMs: 100, serves: 'node 110' },
    { nodes: [chainAt(111)], load: 100, forMs: 100, serves: 'node 111' },
  ],
  'a disproved block is followed at no node, also after its master has gone or restarted': [
    {
      nodes: [chainAt(110, DISPROVED), chainAt(110, { ...B, provenNumber: 105 })],
      forMs: LONG,
      serves: 'feed 105',
    },
    { nodes: [chainAt(200, { ...B, provenNumber: 105 })], forMs: LONG, serves: 'feed 105' },
    { nodes: [chainAt(200, { provenNumber: 105 })], forMs: LONG, serves: 'feed 105' },
    { nodes: [chainAt(200)], forMs: 6_000, serves: 'node 200' },
  ],
  'another branch is followed only if it lacks the disproved block': [
    { nodes: [chainAt(112, DISPROVED), chainAt(110, { ...B, fork: 107 })], forMs: LONG, serves: 'feed 105' },
    {
      nodes: [chainAt(112, DISPROVED), chainAt(110, { ...B, fork: 106 })],
      forMs: 5_100,
      serves: "node 110'",
    },
  ],
  'a node on a disproved branch neither stops another, nor is followed after a restart of its master': [
    {
      nodes: [chainAt(106, DISPROVED), chainAt(110, { ...B, fork: 106 })],
      forMs: 5_100,
      serves: "node 110'",
    },
    { nodes: [chainAt(106, DISPROVED), chainAt(200, { ...B, fork: 106 })], forMs: 100, serves: "node 200'" },
    {
      nodes: [chainAt(300, { provenNumber: 200 }), chainAt(200, { ...B, fork: 106 })],
      forMs: LONG,
      serves: "node 200'",
    },
  ],
  'the blocks of a vetoed node do not count as a stall': [
    { nodes: [chainAt(120, DISPROVED), chainAt(105, B)], forMs: LONG, serves: 'feed 105' },
    { nodes: [chainAt(120, DISPROVED), chainAt(106, { ...B, fork: 106 })], forMs: 4_000, serves: 'feed 105' },
  ],
  'a new block waits for a master that is proving it': [
    FOLLOWING,
    { nodes: [chainAt(111, { provenNumber: 110 })], forMs: 900, serves: 'node 110' },
    { forMs: 200, serves: 'node 111' },
  ],
  'nothing is followed in a dispute of replicas': [
    { nodes: [chainAt(111)], isDisputed: true, forMs: LONG, serves: 'feed 105' },
    { isDisputed: false, forMs: 100, serves: 'node 111' },
  ],
  'a node that contradicts the finalized block is ignored': [
    { nodes: [chainAt(110, { fork: 80 })], forMs: LONG, serves: 'feed 105' },
    { nodes: [chainAt(200, { fork: 80, finalized: block(80, 1) })], forMs: LONG, serves: 'feed 105' },
  ],
  'while nodes disagree, the other branch needs a lead of two blocks': [
    FOLLOWING,
    { nodes: [chainAt(111, { ...B, fork: 109 }), chainAt(110)], forMs: LONG, serves: 'node 110' },
    { nodes: [chainAt(112, { ...B, fork: 109 }), chainAt(110)], forMs: 100, serves: "node 112'" },
  ],
  'a node that loses blocks, or is stuck on an old branch, does not lower the head': [
    FOLLOWING,
    { nodes: [chainAt(107), chainAt(108, { ...B, fork: 107 })], forMs: LONG, serves: 'node 110' },
  ],
  'a reorg to a shorter branch is held back, and then followed': [
    FOLLOWING,
    { nodes: [chainAt(109, { fork: 108 })], forMs: 1_900, serves: 'node 110' },
    { forMs: 200, serves: "node 109'" },
  ],
  'so is one to a branch that is shorter by more than a report spans, unlike a loss of as many blocks': [
    ...[110, 130, 150, 170].map((at) => ({ nodes: [chainAt(at)], forMs: 200, serves: 'feed 105' })),
    { nodes: [chainAt(190)], forMs: 5_000, serves: 'node 190' },
    { nodes: [chainAt(120)], forMs: LONG, serves: 'node 190' },
    { nodes: [chainAt(121, { fork: 120 })], forMs: 2_100, serves: "node 121'" },
  ],
  'a head that neither replicas nor nodes have is left early': [
    { nodes: [chainAt(105, { fork: 105 })], areDown: true, forMs: 2_100, serves: "node 105'" },
  ],
  'replicas take over at the served block, and not below it or on a branch that the nodes have left': [
    FOLLOWING,
    { own: headAt(9), forMs: 100, serves: 'node 110' },
    { own: headAt(10, block(110, 1)), forMs: 100, serves: 'node 110' },
    {
      own: headAt(11, block(111, 1)),
      nodes: [chainAt(111, { provenNumber: 110 })],
      forMs: 100,
      serves: 'node 110',
    },
    { own: headAt(12, block(110)), forMs: 100, serves: 'feed 110' },
  ],
  'the head waits for replicas that are close, but not for long': [
    FOLLOWING,
    { nodes: [chainAt(115)], forMs: 100, serves: 'node 115' },
    { nodes: [chainAt(118)], own: headAt(12), forMs: 1_500, serves: 'node 115' },
    { forMs: 1_100, serves: 'node 118' },
  ],
}

for (const [name, phases] of Object.entries(CASES)) test(name, () => void run(phases))

test('the head follows after three block times, but within 5 to 15 s', () => {
  for (const [blockTimeMs, forMs] of [
    [0, 5_000],
    [2_000, 6_000],
    [12_000, 15_000],
  ] as const)
    run([
      { nodes: [chainAt(106, { blockTimeMs })], forMs, serves: 'feed 105' },
      { forMs: 100, serves: 'node 106' },
    ])
})

test('the setting forces either choice', () => {
  run([{ ...FOLLOWING, load: 1_000 }], 'always')
  run([{ ...FOLLOWING, areDown: true, forMs: LONG, serves: 'feed 105' }], 'never')
})

test('the safe and finalized blocks follow the node, but never back', () => {
  const later = { safe: block(100), finalized: block(95) }
  const served = run([
    { ...FOLLOWING, nodes: [chainAt(110, later)] },
    { nodes: [chainAt(111)], forMs: 100, serves: 'node 111' },
    { own: headAt(11), forMs: LONG, serves: 'node 111' },
  ])
  assert.deepEqual([served?.safe, served?.finalized], [later.safe, later.finalized])
})

test('a starting gateway serves nothing that an earlier one may have passed', () => {
  const cold = (...phases: Phase[]) => run(phases, 'auto', 'cold')
  const behind = { nodes: [chainAt(110)], own: headAt(5), forMs: 1_000, serves: 'nothing' }
  cold(behind, { nodes: [chainAt(111)], own: headAt(10), forMs: 100, serves: 'feed 110' })
  cold({ ...behind, areNodesAway: true }, { forMs: 4_100, serves: 'feed 105' })
  cold(behind, { forMs: 1_100, serves: 'node 110' })
  cold({ ...behind, nodes: [], isComplete: false }, { forMs: 1_100, serves: 'feed 105' })
  cold(
    { nodes: [chainAt(104)], forMs: LONG, serves: 'nothing' },
    { nodes: [chainAt(105)], forMs: 100, serves: 'node 105' },
  )
})
