/**
 * Builds the command lines of the generated deployments. Each is validated against its command's option
 * table, so it cannot contain an unknown option.
 */
import { registry } from '#cli/commands.ts'
import { loadCommands } from '#cli/shared/command.ts'
import { parseOptions } from '#cli/shared/options/parse.ts'

const commands = await loadCommands(registry)

export const CLUSTER = 'mainnet'
/**
 * The delay outlasts two failed readiness probes, and the timeout lets a call that waits for its receipt see the next
 * block. Each deployment's grace period is longer than their sum.
 */
export const GATEWAY_DRAIN = { 'drain-delay': '5s', 'drain-timeout': '15s' }

/**
 * Builds the arguments `NAME --flag value …` of a command.
 *
 * @param environment the variables that the command will run with
 * @throws Fault if an option is unknown or a required one is missing
 */
export function commandOf(
  name: string,
  options: Readonly<Record<string, string | true>>,
  environment: Readonly<Record<string, string>> = {},
): string[] {
  const command = commands.find((each) => each.name === name)
  if (command === undefined) throw new Error(`unknown command ${name}`)
  const args = Object.entries(options).flatMap(([flag, value]) =>
    value === true ? [`--${flag}`] : [`--${flag}`, value],
  )
  // The variables of systemd and Kubernetes get a value that the option accepts.
  const concrete = args.map((arg, i) => {
    const spec = Object.values(command.options).find(({ flag }) => `--${flag}` === args[i - 1])
    const isWholeAddress = spec?.address !== undefined && /^\$[{(][A-Z_]+[})]$/.test(arg)
    return isWholeAddress ? '127.0.0.1:1' : arg.replaceAll(/\$[{(][A-Z_]+[})]|%i/g, '1')
  })
  parseOptions(command.options, { args: concrete, environment })
  return [...name.split(' '), ...args]
}
