/** Runs the documented examples that start a cluster of their own. */
import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { missingForScenarios, runScenarios } from './scenario.ts'
import { LONG_SCENARIOS } from './scenarios.ts'

test('the examples that start further clusters run', {
  skip: missingForScenarios() || (needs('anvil').skip ?? false),
}, async (t) => {
  await runScenarios(t, LONG_SCENARIOS)
})
