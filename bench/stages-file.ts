/** The file in which an agent records when an announcement passes certain points. */

/** Next to the host's state directory. */
export const stagesFile = 'stages.json'

export type Point =
  | 'commanded'
  | 'persisting'
  | 'persisted'
  | 'publishing'
  | 'arrived'
  | 'stepping'
  | 'stepped'
  | 'writing'
  | 'written'

/** A point and the time at which it was passed, in ms on the common clock. */
export type Passed = readonly [point: Point, at: number]
