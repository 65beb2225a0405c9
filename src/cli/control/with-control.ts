/**
 * Adds the control store as a source of a role's options. A role can also embed a member of that store in its
 * process.
 */
import { type Command, type DefinedCommand, readSources } from '#cli/command.ts'
import { parseOptions, resolveOptions, type OptionSources } from '#options/parse.ts'
import { loggerFor } from '#runtime/logging.ts'
import type { ListenOptions } from '#net/options.ts'
import { openScope } from '#lib/scope.ts'
import type { Item } from '#control/control.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import { embeddedMemberOptions } from '#control/server/options.ts'
import { checkAddresses } from '#options/check-addresses.ts'
import { controlOptions, controlOptionError, type runtimeOptions } from '#options/roles/control.ts'
import { readConfig, rejectStoredSettings, storedOptions } from '#service/control/stored-options.ts'

const controlStoreOptions = {
  ...controlOptions,
  controlGeneration: {
    flag: 'generation',
    type: 'integer',
    min: 1,
    value: 'n',
    group: 'Control store',
    help: 'Generation in the control store whose feed to use (default: the current one). Without a store, the one that a feed host serves',
  },
} as const satisfies OptionTable

type Values = OptionValues<
  typeof controlStoreOptions & typeof embeddedMemberOptions & typeof runtimeOptions
> &
  ListenOptions & {
    readonly feed?: string
  }

/**
 * Wraps a role's command so that it accepts `--control` and `--generation`, and loads its stored options
 * before it starts. With `embedsMember`, the command also runs a control store member if
 * `--control-datadir` is set.
 */
export function withControl(role: DefinedCommand, { embedsMember = false } = {}): Command {
  const ownOptions: OptionTable = { ...controlStoreOptions, ...(embedsMember && embeddedMemberOptions) }
  const options: OptionTable = { ...role.options, ...ownOptions }
  const resolveValues = (written: OptionSources) =>
    resolveOptions(options, written).values as unknown as Values
  const loadStored = async (
    written: OptionSources,
    withoutCache: 'wait' | 'fail',
  ): Promise<Record<string, string>> => {
    const values = resolveValues(written)
    const { control, feed, controlGeneration: generation } = values
    if (control === undefined && generation !== undefined && role.name !== 'feed serve')
      throw controlOptionError('--generation requires --control')
    if (control === undefined) return {}
    const check = (config: readonly Item[]): Record<string, string> => {
      const stored = storedOptions(config, { feed, generation })
      const { origins } = resolveOptions(options, { ...written, stored })
      const unset = Object.entries(options).flatMap(([name, { flag }]) =>
        origins[name] === 'default' || origins[name] === 'absent' ? flag : [],
      )
      rejectStoredSettings(config, role.name, unset)
      return stored
    }
    return check(
      await readConfig(
        { ...values, control },
        { role: role.name, withoutCache, check },
        loggerFor(role.name, values),
      ),
    )
  }
  return {
    ...role,
    options,
    stored: (written) => loadStored(written, 'fail'),
    async run(args, registry) {
      const written = await readSources({ ...role, options }, { args }, registry)
      const values = resolveValues(written)
      await checkAddresses(ownOptions, resolveOptions(options, written), loggerFor(role.name, values))
      // Start the embedded member first, because the store may need it for a quorum.
      const scope = openScope('embedded member')
      try {
        const member =
          values.controlDataPath === undefined
            ? undefined
            : await (await import('#service/control/embedded-member.ts')).startEmbeddedMember(values, scope)
        const stored = await loadStored(written, 'wait')
        await member?.untilJoined()
        await role.start(
          { ...parseOptions(options, { ...written, stored }), cluster: written.cluster },
          member?.port,
        )
      } finally {
        await scope.close()
      }
    },
  }
}
