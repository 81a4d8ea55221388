/**
 * A minimal thenable for the asynchronous result of an I/O call. The daemon uses promises, and the simulator uses its
 * own implementation, which runs in virtual time.
 */

export interface AsyncResult<T> {
  then(onFulfilled: (value: T) => void, onRejected: (error: unknown) => void): unknown
}
