/**
 * The types of the chaos tests (docs/internals/chaos.md). A scenario is a list of tables, a table is a list of faults, and
 * its rig is the cluster that they share, with the checkers that watch it.
 */
export interface FaultTable {
  readonly name: string
  /** In the order in which they run. */
  readonly faults: readonly string[]
  /** Roughly what all of them take on two cores, without `--full`. It only balances the nights. */
  readonly minutes: number
  /** Returns the program or privilege that is missing, or undefined if the table can run here. */
  missing?(): string | undefined
  /** Starts a rig on which `first` can run. */
  start(first: string, context: Context): Promise<Rig>
}

export interface Rig {
  /** Returns false if a further fault needs a new rig. By default none does. */
  accepts?(fault: string): boolean
  /** Injects a fault, heals it, and returns what the checkers found. An exception is a violation too. */
  inject(fault: string): Promise<Violations>
  /** Runs the checks that need the whole history, after the rig's last fault. */
  finish?(): Promise<Violations>
}

export type Violations = readonly string[] | void

export interface Context {
  /** Decides whatever is drawn, but not how processes are scheduled. */
  readonly seed: number
  /** An empty directory for logs, which is kept if a check fails. */
  readonly dir: string
  /** Stops the rig. */
  readonly ends: AsyncDisposableStack
  /** Prints a line of progress, or a measurement. */
  readonly log: (line: string) => void
}

/** `built-in` has the embedded feed and the built-in control store, and `kafka` has Kafka and etcd. */
export const STACKS = ['built-in', 'kafka'] as const
export type Stack = (typeof STACKS)[number]

export const servicesOf = (stack: Stack) => (stack === 'kafka' ? (['kafka', 'etcd'] as const) : [])

type Procedure = (context: Context) => Promise<Violations> | Violations

/** Returns the rows of a table in which each fault needs a new cluster, and starts it itself. */
export function procedures(rows: Readonly<Record<string, Procedure>>): Pick<FaultTable, 'faults' | 'start'> {
  return {
    faults: Object.keys(rows),
    start: async (_, context) => ({
      accepts: () => false,
      inject: async (fault) => (rows[fault] as Procedure)(context),
    }),
  }
}

/** Returns the rows of a table that runs one procedure on each stack. */
export function onEachStack(run: (stack: Stack, context: Context) => Promise<Violations>) {
  return procedures(Object.fromEntries(STACKS.map((stack) => [stack, (context) => run(stack, context)])))
}
