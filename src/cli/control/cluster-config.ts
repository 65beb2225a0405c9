/**
 * `drover control setting | generation`: lists, validates and changes the role settings and generations in
 * the control store.
 */
import type { Command } from '#cli/command.ts'
import { nearest } from '#options/nearest.ts'
import { resolveOptions } from '#options/parse.ts'
import { formatColumns } from '#options/format.ts'
import {
  addGeneration,
  valuesUnder,
  CONFIG,
  parseGenerations,
  SETTINGS,
  useGeneration,
} from '#control/client/cluster-config.ts'
import { isKafkaAddress, parseKafkaAddress } from '#feed/kafka/address.ts'
import { masterOptions } from '#master/options.ts'
import { clientCommand, printLines } from './client-command.ts'
import { parseAddress, parsePositiveInteger, controlOptionError } from '#options/roles/control.ts'
import { type Role, roleName, sharedOptions } from '#service/control/stored-options.ts'

/**
 * Defines `drover control setting`. `loadRoles` is called only to validate a new value against its role's
 * options.
 */
export function settingCommand(loadRoles: () => Promise<readonly Role[]>): Command {
  return clientCommand({
    name: 'control setting',
    description:
      'A setting applies to every process of a role that starts with --control, unless a flag, variable or cluster file overrides it. Only numbers, sizes, durations and choices can be stored.',
    examples: ['drover control setting', 'drover control setting set master client-timeout 20s'],
    forms: ['', 'set ROLE FLAG VALUE', 'delete ROLE FLAG'],
    async run(control, [verb, name = '', flag = '', value]) {
      if (value !== undefined) checkSetting(await loadRoles(), { name, flag, value })
      if (verb !== undefined)
        await control.write([{ key: `${SETTINGS}${name}/${flag}`, value: value ?? null }])
      printLines(
        formatColumns(
          valuesUnder(SETTINGS, (await control.list(SETTINGS)).items).map(([key, text]) => [
            ...key.split('/'),
            text,
          ]),
        ),
      )
    },
  })
}

function checkSetting(
  roles: readonly Role[],
  { name, flag, value }: Record<'name' | 'flag' | 'value', string>,
): void {
  const role = roles.find((each) => roleName(each) === name)
  if (role === undefined)
    throw controlOptionError(`role must be one of ${roles.map(roleName).join(', ')}, not "${name}"`)
  if (flag === masterOptions.agree.flag)
    throw controlOptionError(
      '--master-quorum is fixed when a feed is created: pass it to `drover control generation add`',
    )
  const flags = sharedOptions(role).map((spec) => spec.flag)
  if (!flags.includes(flag)) {
    const suggestion = nearest(flag, flags)
    throw controlOptionError(
      `"${flag}" is not a number, size, duration or choice option of drover ${role.name}${suggestion === undefined ? '' : `; did you mean ${suggestion}?`}`,
    )
  }
  resolveOptions(role.options, { args: [`--${flag}=${value}`], environment: {} })
}

export const generationCommand = clientCommand({
  name: 'control generation',
  description:
    'Each generation has one feed. A process that starts with --control and without --feed joins the current generation.',
  examples: [
    'drover control generation add 10.0.0.5:8650 --master-quorum 2',
    'drover control generation use 2',
  ],
  forms: ['', 'add FEED', 'use N'],
  options: { agree: masterOptions.agree },
  async run(control, [verb, operand = ''], { agree }) {
    if (verb === 'add') {
      if (isKafkaAddress(operand)) parseKafkaAddress(operand)
      else parseAddress(operand)
      await addGeneration(control, { feed: operand, agree })
    }
    if (verb === 'use') await useGeneration(control, parsePositiveInteger(operand))
    const { current, plans } = parseGenerations((await control.list(CONFIG)).items)
    printLines(
      formatColumns(
        [...plans].map(([number, plan]) => [
          String(number),
          plan.feed,
          plan.agree === undefined ? '' : `quorum ${plan.agree}`,
          number === current ? 'current' : '',
        ]),
      ),
    )
  },
})
