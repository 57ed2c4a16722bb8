//! The number of active tasks that each member and each process may get.

use super::loads::Loads;

pub(super) struct Quota {
    tasks_min: usize,
    /// The number of members that may still get one more task than `tasks_min`.
    extra_tasks: usize,
    /// The same for the members of each process.
    extra_tasks_of_process: Vec<usize>,
}

impl Quota {
    /// Divides the tasks in `loads`, whose numbers differ by at most one, and `new_tasks` more.
    pub(super) fn new(loads: &Loads, new_tasks: usize) -> Self {
        let members = loads.member_count();
        let tasks = (0..members).map(|member| loads.of(member)).sum::<usize>() + new_tasks;
        let (tasks_min, mut extra_tasks) = (tasks / members, tasks % members);
        let mut extra_tasks_of_process: Vec<usize> =
            loads.process_sizes().map(|size| (extra_tasks * size).div_ceil(members)).collect();
        for member in (0..members).filter(|&member| loads.of(member) > tasks_min) {
            let of_process = &mut extra_tasks_of_process[loads.process_of(member)];
            (extra_tasks, *of_process) = (extra_tasks - 1, of_process.saturating_sub(1));
        }
        Self { tasks_min, extra_tasks, extra_tasks_of_process }
    }

    /// Reserves one more task for a member. Returns false if the member or its process is full.
    pub(super) fn reserve(&mut self, loads: &Loads, member: usize) -> bool {
        let of_process = &mut self.extra_tasks_of_process[loads.process_of(member)];
        let takes_extra = loads.of(member) == self.tasks_min && self.extra_tasks > 0 && *of_process > 0;
        self.extra_tasks -= usize::from(takes_extra);
        *of_process -= usize::from(takes_extra);
        takes_extra || loads.of(member) < self.tasks_min
    }
}
