/** A subcommand of `drover`: its options as data, and what it does with them. */
import type { CommandHelp } from '#cli/shared/options/help.ts'
import { type Origin, type Parsed, parseOptions, type Written } from '#cli/shared/options/parse.ts'
import { readConfigFile } from './config-file.ts'
import { Fault } from '#lib/fault.ts'
import type { LimitTable } from '#lib/limit.ts'
import type { OptionTable } from '#lib/options.ts'

export interface Command extends CommandHelp {
  /** @param everyFlag flags of all commands, so that one config file and environment serve all */
  run(args: readonly string[], everyFlag: readonly string[]): Promise<void>
  /** Flags and values that it would take from the control store. */
  stored?(written: Written, everyFlag: readonly string[]): Promise<Readonly<Record<string, string>>>
}

export interface DefinedCommand extends Command {
  /** Runs it with options that the caller has parsed from its table, or from a wider one. */
  start(parsed: Parsed<OptionTable>): Promise<void>
}

export function defineCommand<const T extends OptionTable>(definition: {
  readonly name: string
  readonly summary: string
  readonly text: string
  readonly options: T
  readonly limits?: LimitTable
  run(parsed: Parsed<T>): Promise<void>
}): DefinedCommand {
  return {
    ...definition,
    start: (parsed) => definition.run(parsed as Parsed<T>),
    run: async (args, everyFlag) =>
      definition.run(parseOptions(definition.options, writtenIn(args), everyFlag)),
  }
}

/** @throws Fault options/config-file */
export function writtenIn(args: readonly string[]): Written {
  return { ...readConfigFile(args, process.env), environment: process.env }
}

/**
 * Rejects flags that have no effect unless the switch `mode` is set. Values from the environment or the config
 * file are accepted, because other commands share those.
 * @throws Fault options/invalid
 */
export function rejectFlagsWithout(
  mode: string,
  isSet: boolean,
  { options, origins }: { readonly options: OptionTable; readonly origins: Readonly<Record<string, Origin>> },
): void {
  const [, spec] = Object.entries(options).find(([name]) => origins[name] === 'flag') ?? []
  if (!isSet && spec !== undefined) throw new Fault('options/invalid', `--${spec.flag} requires ${mode}`)
}
