//! A slow, dead or crashing worker delays or fails no other job.
