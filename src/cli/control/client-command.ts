/** Shared code of the commands that connect to the control store, do their work and exit. */
import type { ClusterFile } from '#service/cluster-file/cluster-file.ts'
import { type Command, defineCommand } from '#cli/command.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import type { ControlClient } from '#cluster/control/client/client.ts'
import type { Control } from '#cluster/control/control.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { ControlSettings } from '#service/control/open.ts'
import { controlOptionError, clientOptions } from '#service/options/roles/control.ts'

/**
 * Defines a command that operates on the control store. It adds the connection options, validates the
 * operands against `forms`, and closes the connection after `run`.
 */
export function clientCommand<const T extends OptionTable>(definition: {
  readonly name: string
  readonly description: string
  readonly examples: readonly string[]
  /**
   * The accepted operand patterns, such as `add NAME`. An upper-case word matches any argument, and an empty
   * pattern means no operands.
   */
  readonly forms: readonly string[]
  readonly options?: T
  run(
    control: Control | ControlClient,
    operands: readonly string[],
    values: OptionValues<T> & { readonly clusterFile: ClusterFile | undefined },
  ): Promise<void>
}): Command {
  const { name, description, examples, forms } = definition
  const usage = forms.map((form) => `drover ${name} ${form}`.trim())
  const alternatives = forms.filter(Boolean).join(' | ')

  return defineCommand({
    name,
    description,
    examples,
    ...(alternatives && { operands: forms.includes('') ? `[${alternatives}]` : alternatives }),
    options: { ...definition.options, ...clientOptions } as OptionTable,
    async run({ values, operands, cluster }) {
      if (!definition.forms.some((form) => matchesForm(operands, form)))
        throw controlOptionError(`usage: ${usage.join(', or ')}`)

      const { openControl } = await import('#service/control/open.ts')
      const control = openControl(
        values as unknown as ControlSettings,
        loggerFor(name, { logLevel: 'warn', logFormat: 'auto' }),
      )

      try {
        await definition.run(control, operands, {
          ...(values as OptionValues<T>),
          clusterFile: cluster?.file,
        })
      } finally {
        control.close()
      }
    },
  })
}

function matchesForm(operands: readonly string[], form: string): boolean {
  const expected = form.split(' ').filter(Boolean)
  return (
    expected.length === operands.length &&
    expected.every((word, i) => word === operands[i] || word === word.toUpperCase())
  )
}

/** Writes lines to standard output. */
export function printLines(lines: readonly string[]): void {
  process.stdout.write(lines.map((line) => `${line}\n`).join(''))
}
