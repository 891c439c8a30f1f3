//! Divides a pool of a fixed number of places, such as consumer instances, among its users.

/// The last part of a pool, as a fraction, is kept for the users who have few places.
const KEPT_FRACTION: usize = 4;
/// A user with less than this fraction of the pool has few.
const FEW_FRACTION: usize = 32;

/// How many places of a pool are taken.
#[derive(Debug, Clone, Copy)]
pub struct Places {
    pub max: usize,
    pub of_all: usize,
    pub of_user: usize,
}

impl Places {
    /// Whether the user may take one more.
    pub fn has_room(self) -> bool {
        self.has_room_for(1)
    }

    /// Whether the user may take `count` more.
    pub fn has_room_for(self, count: usize) -> bool {
        let has_few = self.of_user + count <= self.max / FEW_FRACTION + 1;
        let kept = if has_few { 0 } else { self.max / KEPT_FRACTION };
        self.of_all + count <= self.max - kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What each of the users gets, who come one after the other and take all they can.
    fn taken(max: usize, users: usize) -> Vec<usize> {
        let mut of_all = 0;
        let take = |_| {
            let mut of_user = 0;
            while (Places {
                max,
                of_all,
                of_user,
            })
            .has_room()
            {
                (of_all, of_user) = (of_all + 1, of_user + 1);
            }
            of_user
        };
        (0..users).map(take).collect()
    }

    #[test]
    fn one_user_leaves_places_for_the_others() {
        assert_eq!(taken(1000, 10), [750, 32, 32, 32, 32, 32, 32, 32, 26, 0]);
        assert_eq!(taken(2, 2), [2, 0]);
    }
}
