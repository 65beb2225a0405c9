/** The stages of the nightly job (docs/internals/testing.md#the-nightly-job): everything that CI leaves out. */
import { readFileSync } from 'node:fs'
import { NODES } from '#test/differential/matrix/setups.ts'
import type { Need } from '#test/support/prerequisites.ts'
import { PARTLY_SKIPPED_FILES } from '#test/tiers.ts'
import { filesOf, TIERS } from '#tools/test/tiers.ts'
import { BENCHMARKS } from './benchmarks.ts'

/** What does not fit into one night is spread over so many. */
export const NIGHTS = 7
/** Matches a file with a test, or a step of one, that runs only with `--full`. */
const NEEDS_FULL_SIZE = /^import .*\bFULL_SIZE_ONLY\b|\bsized\(false,/m

export interface Stage {
  readonly name: string
  /** The flags for each run of `npm run setup:peers`. */
  readonly peers: readonly string[]
  /** Each is a script in tools/ with its arguments, which have no spaces. */
  readonly commands: readonly string[]
  /** The commands that need something which this machine lacks. */
  readonly skipped?: readonly string[]
}

export interface Night {
  /** Days since 1970. It selects the night's share of whatever rotates. */
  readonly day: number
  readonly seed: number
  /** Runs everything, and at full size, as before a release. */
  readonly isFull: boolean
  /** Returns whether a node or a data suite is missing. By default, none is. */
  readonly lacks?: (need: Need) => boolean
}

/** Returns the stages of one night, in order. */
export function stagesOf({ day, seed, isFull, lacks = () => false }: Night): Stage[] {
  const shareOf = <T>(all: readonly T[]): T[] => all.filter((_, i) => isFull || i % NIGHTS === day % NIGHTS)
  const partlySkipped = TIERS.flatMap(filesOf).filter(
    (file) => PARTLY_SKIPPED_FILES.includes(file) || NEEDS_FULL_SIZE.test(readFileSync(file, 'utf8')),
  )
  const requests = `--seed ${seed} --requests ${isFull ? 50_000 : 3_000}`
  const modes = [
    ...Object.keys(NODES).map((node) => `--node ${node}`),
    '--from-genesis',
    '--attached',
    '--attached --subject on-demand --reorg-every 4 --kill-every 5',
  ]
  return [
    {
      name: 'long',
      peers: [
        '--system --libraries --old-geth --lodestar --op-stack --op-revm --bsc --coreth --s3 --minio --kubernetes',
        '--programs',
      ],
      commands: isFull
        ? TIERS.map((tier) => `test.ts --full --tier ${tier}`)
        : ['test.ts --tier long --jobs 3', `test.ts --full ${shareOf(partlySkipped).join(' ')}`],
    },
    {
      name: 'faults',
      peers: ['--system --platforms --old-geth --s3'],
      commands: [`chaos.ts all ${isFull ? '--full' : `--day ${day}`} --seed ${seed}`],
    },
    { name: 'age', peers: [''], commands: [`chaos.ts age --full --seed ${seed}`] },
    { name: 'containers', peers: ['--system --s3 --kubernetes'], commands: ['containers.ts'] },
    {
      name: 'seeds',
      peers: [],
      commands: [
        `seeds.ts --minutes ${isFull ? 240 : 9}`,
        `sim.ts gossip --seeds ${isFull ? 20 : 2} --seed ${seed}`,
        `sim.ts --scenario history --seconds ${isFull ? 600 : 60}`,
        ...shareOf(['sim.ts --scenario head-switch-search']),
      ],
    },
    {
      name: 'differential',
      peers: [''],
      commands: [
        `adversarial.ts --seed ${seed} --blocks ${isFull ? 1_000 : 100}`,
        ...shareOf([
          ...modes.map((mode) => `differential.ts ${mode} ${requests}`),
          'differential.ts --second-node',
          `consistency.ts --cycles ${isFull ? 10_000 : 1_000}`,
        ]),
      ],
    },
    { name: 'mutation', peers: [], commands: [`mutate.ts --day ${day} --minutes ${isFull ? 60 : 4}`] },
    benchmarkStage(lacks),
    ...(isFull ? [{ name: 'binaries', peers: ['--system'], commands: ['native.ts --all'] }] : []),
  ]
}

function benchmarkStage(lacks: (need: Need) => boolean): Stage {
  const commands: string[] = []
  const skipped: string[] = []
  for (const [name, forms] of Object.entries(BENCHMARKS))
    for (const { flags, needs = [] } of forms) {
      const list = needs.some(lacks) ? skipped : commands
      list.push(`bench.ts ${name} --quick ${flags}`.trim())
    }
  return { name: 'benchmarks', peers: ['--system --platforms'], commands, skipped }
}
