/** Generates the runbooks from the tables of alerts and their causes. */
import { sentence, sentences } from '#cluster/status/problems.ts'
import { ALERT_NAMES, type AlertName, ALERTS } from './alerts.ts'
import { causesOf } from './causes.ts'

export const RUNBOOKS = 'docs/reference/runbooks.md'

/** Returns the path of an alert's section in the runbooks, from the root of the package. */
export function runbookOf(name: AlertName): string {
  return `${RUNBOOKS}#${name.toLowerCase()}`
}

export function renderRunbooks(): string {
  const sections = (wanted: string): string =>
    ALERT_NAMES.filter((name) => ALERTS[name].severity === wanted)
      .map(renderRunbook)
      .join('\n\n')
  return `# Runbooks

Each of [the alerts](../operations/monitoring.md#alerts) asks for one action. Its label \`code\` names the cause, which has a row in the alert's
section, and \`instance\` names the member. [The log](../operations/monitoring.md#logs) and \`drover doctor\` are on that member's machine.

One failure often fires several alerts, so **run \`drover status\` first**: it reports the failure rather than its effects.
This page is generated from the alert rules by \`node tools/docs.ts\`.

## Critical alerts

${sections('critical')}

## Warnings

${sections('warning')}
`
}

function renderRunbook(name: AlertName): string {
  const { title, forSeconds, callers, action } = ALERTS[name]
  const rows = causesOf(name).map(
    ({ code, message, remedy, details = '' }) =>
      `| \`${code}\` | ${message} | ${sentences(remedyText(remedy), details)} |`,
  )
  return `### ${name}

${title}. The alert fires ${delayText(forSeconds)}.

* **Callers** ${callers}
* **Action:** ${action}

| code | meaning | remedy |
|---|---|---|
${rows.join('\n')}`
}

/** Makes a sentence of a remedy, but leaves a command at its start in lower case. */
export function remedyText(remedy: string): string {
  return remedy.startsWith('drover ') ? `${remedy}.` : sentence(remedy)
}

function delayText(seconds: number): string {
  if (seconds === 0) return 'at once'
  return seconds <= 60 ? `after ${seconds} seconds` : `after ${seconds / 60} minutes`
}
